# ResourceQuota and LimitRanger. No controller runs, so the steps write the status of each quota.
plugins:
- name: ResourceQuota
  configuration:
    apiVersion: apiserver.config.k8s.io/v1
    kind: ResourceQuotaConfiguration
    limitedResources:
    - {resource: pods, matchScopes: [{scopeName: PriorityClass, operator: In, values: [system-cluster-critical]}]}
    - {resource: persistentvolumeclaims, matchContains: [gold.storageclass.storage.k8s.io/requests.storage]}
disable: ServiceAccount
requests:
- &pod POST /api/v1/namespaces/default/pods
- &resize PATCH strategic-merge-patch+json /api/v1/namespaces/default/pods/p/resize
- &service PATCH merge-patch+json /api/v1/namespaces/default/services/s
- &claim PATCH merge-patch+json /api/v1/namespaces/default/persistentvolumeclaims/c
- &devices POST /apis/resource.k8s.io/v1/namespaces/default/resourceclaims
- &limited POST /api/v1/namespaces/kube-public/pods?dryRun=All
- &used {do: GET /api/v1/namespaces/default/resourcequotas/q, show: [/status/used]}
steps:
- do: POST /api/v1/namespaces/default/resourcequotas
  body:
    metadata: {name: q}
    spec:
      hard: &hard
        requests.cpu: "1"
        requests.memory: 1Gi
        hugepages-2Mi: 4Mi
        requests.storage: 3Gi
        services.loadbalancers: "0"
        services.nodeports: "1"
        gpu.deviceclass.resource.k8s.io/devices: "4"
- do: PATCH merge-patch+json /api/v1/namespaces/default/resourcequotas/q/status
  body:
    status:
      hard: *hard
      used: {requests.cpu: "0", requests.memory: "0", hugepages-2Mi: "0", requests.storage: "0", services.loadbalancers: "0", services.nodeports: "0", gpu.deviceclass.resource.k8s.io/devices: "0"}
# Pods.
- {do: *pod, body: {metadata: {name: p}, spec: {containers: [{name: c, image: i}]}}}
- {do: *pod, body: {metadata: {name: p}, spec: {containers: [{name: c, image: i, resources: {requests: {cpu: "-1", memory: 1Mi}}}]}}}
- {do: *pod, body: {metadata: {name: p}, spec: {containers: [{name: c, resources: &small {requests: {cpu: 100m, memory: 256Mi}}}]}}}
- *used
- {do: *pod, body: {metadata: {name: p}, spec: {containers: [{name: c, image: i, resources: *small}]}}}
- {do: *pod, body: {metadata: {name: whole}, spec: {resources: {requests: {cpu: "2", memory: 1Gi}}, containers: [{name: c, image: i}]}}}
- {do: *pod, body: {metadata: {name: huge}, spec: {containers: [{name: c, image: i, resources: {limits: {cpu: 1m, memory: 1Mi, hugepages-2Mi: 6Mi}}}]}}}
- do: *pod
  body:
    metadata: {name: init}
    spec:
      initContainers:
      - {name: sidecar, image: i, restartPolicy: Always, resources: {requests: {cpu: 500m, memory: 1Mi}}}
      - {name: once, image: i, resources: {requests: {cpu: 500m, memory: 1Mi}}}
      containers: [{name: c, image: i, resources: *small}]
- {do: *resize, body: {spec: {containers: [{name: c, resources: {requests: {cpu: "2"}}}]}}}
- {do: *resize, body: {spec: {containers: [{name: c, resources: {requests: {cpu: 300m, memory: 512Mi}}}]}}}
- *used
# Services.
- {do: POST /api/v1/namespaces/default/services, body: {metadata: {name: s}, spec: {ports: [{name: a, port: 80}]}}}
- {do: *service, body: {spec: {type: LoadBalancer}}}
- {do: *service, body: {spec: {type: NodePort}}}
- {do: *service, body: {spec: {ports: [{name: a, port: 80}, {name: b, port: 81}]}}}
# Claims.
- {do: POST /apis/storage.k8s.io/v1/storageclasses, body: {metadata: {name: grows}, provisioner: example.com/p, allowVolumeExpansion: true}}
- do: POST /api/v1/namespaces/default/persistentvolumeclaims
  body: {metadata: {name: c}, spec: {storageClassName: grows, volumeName: v, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
- {do: PATCH merge-patch+json /api/v1/namespaces/default/persistentvolumeclaims/c/status, body: {status: {phase: Bound, capacity: {storage: 1Gi}}}}
- {do: *claim, body: {spec: {resources: {requests: {storage: 9Gi}}}}}
- {do: *claim, body: {spec: {resources: {requests: {storage: 2Gi}}}}}
- {do: *devices, body: {metadata: {name: all}, spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu, allocationMode: All}}]}}}}
- do: *devices
  body:
    metadata: {name: some}
    spec:
      devices:
        requests:
        - {name: one, exactly: {deviceClassName: gpu}}
        - {name: more, firstAvailable: [{name: a, deviceClassName: gpu, count: 2}, {name: b, deviceClassName: gpu}]}
- *used
# Scopes. What one quota refuses, no other is charged for.
- {do: POST /api/v1/namespaces/default/resourcequotas, body: {metadata: {name: terminating}, spec: {scopes: [Terminating], hard: {pods: "0"}}}}
- {do: PATCH merge-patch+json /api/v1/namespaces/default/resourcequotas/terminating/status, body: {status: {hard: {pods: "0"}, used: {pods: "0"}}}}
- {do: PATCH merge-patch+json /api/v1/namespaces/default/pods/p, body: {spec: {activeDeadlineSeconds: 9}}}
- {do: *pod, body: {metadata: {name: short}, spec: {activeDeadlineSeconds: 9, containers: [{name: c, image: i, resources: *small}]}}}
- *used
- do: POST /api/v1/namespaces/default/resourcequotas
  body: {metadata: {name: fast}, spec: {scopeSelector: {matchExpressions: [{scopeName: VolumeAttributesClass, operator: In, values: [fast]}]}, hard: {persistentvolumeclaims: "0"}}}
- {do: PATCH merge-patch+json /api/v1/namespaces/default/resourcequotas/fast/status, body: {status: {hard: {persistentvolumeclaims: "0"}, used: {persistentvolumeclaims: "0"}}}}
- {do: *claim, body: {spec: {volumeAttributesClassName: fast}}}
- {do: *claim, body: {spec: {volumeAttributesClassName: slow}}}
# limitedResources.
- do: POST /api/v1/namespaces/kube-system/persistentvolumeclaims
  body: {metadata: {name: c}, spec: {storageClassName: gold, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
- {do: POST /api/v1/namespaces/kube-system/pods, body: &critical {metadata: {name: p}, spec: {priorityClassName: system-cluster-critical, containers: [{name: c, image: i}]}}}
- do: POST /api/v1/namespaces/kube-system/resourcequotas
  body: {metadata: {name: q}, spec: {scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [system-cluster-critical]}]}, hard: {pods: "1"}}}
- {do: PATCH merge-patch+json /api/v1/namespaces/kube-system/resourcequotas/q/status, body: {status: {hard: {pods: "1"}, used: {pods: "0"}}}}
- {do: POST /api/v1/namespaces/kube-system/pods, body: *critical}
# LimitRanges.
- do: POST /api/v1/namespaces/kube-public/limitranges
  body:
    metadata: {name: l}
    spec:
      limits:
      - {type: Container, min: {cpu: 50m}, max: {cpu: "1"}, default: {cpu: 400m, memory: 1Gi}, defaultRequest: {cpu: 100m}, maxLimitRequestRatio: {cpu: "4"}}
      - {type: Pod, max: {memory: 2Gi}}
- do: *limited
  body: {metadata: {name: p}, spec: {initContainers: [{name: i, image: i}], containers: [{name: c, image: i, resources: {limits: {cpu: 300m}}}]}}
  show: [/metadata/annotations, /spec/initContainers/0/resources, /spec/containers/0/resources, /status/qosClass]
- {do: *limited, body: {metadata: {name: p}, spec: {containers: [{name: c, image: i, resources: {requests: {cpu: 10m}, limits: {cpu: "2"}}}]}}}
- {do: *limited, body: {metadata: {name: p}, spec: {containers: [{name: c, image: i, resources: {requests: {cpu: "0"}}}]}}}
- {do: *limited, body: {metadata: {name: p}, spec: {initContainers: [{name: i, image: i, resources: {limits: {memory: 3Gi}}}], containers: [{name: c, image: i}]}}}
- {do: POST /api/v1/namespaces/default/limitranges, body: {metadata: {name: l}, spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 2Gi}}, {type: Container, max: {cpu: 400m}}]}}}
- {do: *claim, body: {spec: {resources: {requests: {storage: 3Gi}}}}}
- {do: *resize, body: {spec: {containers: [{name: c, resources: {limits: {cpu: 500m}}}]}}}
