# The other plugins that are on by default, and what an update that creates needs.
requests:
- &try POST /api/v1/namespaces/default/pods?dryRun=All
- &claim PATCH merge-patch+json /api/v1/namespaces/default/persistentvolumeclaims/c
- &containers [{name: c, image: i}]
- &mirror {name: p, annotations: {kubernetes.io/config.mirror: m}}
steps:
# TaintNodesByCondition.
- {do: POST /api/v1/nodes, body: {metadata: {name: n1}, spec: {taints: [{key: own, effect: NoExecute}]}}, show: [/spec/taints]}
# StorageObjectInUseProtection, DefaultStorageClass, PersistentVolumeClaimResize.
- do: POST /apis/storage.k8s.io/v1/storageclasses
  body: {metadata: {name: fixed, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}, provisioner: example.com/p}
- do: POST /api/v1/namespaces/default/persistentvolumeclaims
  body: {metadata: {name: c}, spec: &spec {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
  show: [/metadata/finalizers, /spec/storageClassName]
- do: POST /api/v1/namespaces/default/persistentvolumeclaims
  body: {metadata: {name: old, annotations: {volume.beta.kubernetes.io/storage-class: other}}, spec: *spec}
  show: [/spec/storageClassName]
- do: POST /api/v1/persistentvolumes
  body: {metadata: {name: v}, spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /v}}}
  show: [/metadata/finalizers]
- {do: PATCH merge-patch+json /api/v1/namespaces/default/persistentvolumeclaims/c/status, body: {status: {phase: Bound}}}
- {do: *claim, body: {spec: {resources: {requests: {storage: 2Gi}}}}}
# ServiceAccount.
- {do: *try, body: {metadata: {name: p}, spec: {serviceAccountName: absent, containers: *containers}}}
- {do: POST /api/v1/namespaces/default/serviceaccounts, body: {metadata: {name: default}}}
- do: *try
  body: {metadata: {name: p}, spec: {volumes: [{name: kube-api-access-own, emptyDir: {}}], containers: *containers}}
  show: [/spec/volumes, /spec/containers/0/volumeMounts]
- {do: *try, body: {metadata: *mirror, spec: {nodeName: n1, imagePullSecrets: [{name: s}], containers: *containers}}}
- {do: *try, body: {metadata: *mirror, spec: {nodeName: n1, volumes: [{name: v, projected: {sources: [{secret: {name: s}}]}}], containers: *containers}}}
- {do: *try, body: {metadata: *mirror, spec: {nodeName: n1, volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: t}}]}}], containers: *containers}}}
- do: POST /api/v1/namespaces/default/serviceaccounts
  body: {metadata: {name: strict, annotations: {kubernetes.io/enforce-mountable-secrets: "true"}}, secrets: [{name: own}]}
- {do: *try, body: {metadata: {name: p}, spec: {serviceAccountName: strict, volumes: [{name: v, secret: {secretName: s}}], containers: *containers}}}
- {do: *try, body: {metadata: {name: p}, spec: {serviceAccountName: strict, imagePullSecrets: [{name: s}], containers: *containers}}}
- do: *try
  body: {metadata: {name: p}, spec: {serviceAccountName: strict, containers: [{name: c, image: i, env: [{name: E, valueFrom: {secretKeyRef: {name: s, key: k}}}]}]}}
- do: POST /api/v1/namespaces/default/pods
  body: {metadata: {name: strict}, spec: {serviceAccountName: strict, volumes: [{name: v, secret: {secretName: own}}], containers: *containers}}
- do: PATCH merge-patch+json /api/v1/namespaces/default/pods/strict/ephemeralcontainers
  body: {spec: {ephemeralContainers: [{name: debug, image: i, envFrom: [{secretRef: {name: s}}]}]}}
# Priority and DefaultTolerationSeconds.
- {do: POST /apis/scheduling.k8s.io/v1/priorityclasses, body: {metadata: {name: usual}, value: 5, globalDefault: true, preemptionPolicy: Never}}
- {do: POST /apis/scheduling.k8s.io/v1/priorityclasses, body: {metadata: {name: second}, value: 6, globalDefault: true}}
- {do: *try, body: {metadata: {name: p}, spec: {preemptionPolicy: PreemptLowerPriority, containers: *containers}}}
- do: POST /api/v1/namespaces/default/pods
  body: &manifest {metadata: {name: p}, spec: {serviceAccountName: default, automountServiceAccountToken: false, priorityClassName: usual, containers: *containers}}
- {do: PUT /api/v1/namespaces/default/pods/p, body: *manifest, show: [/spec/priority, /spec/preemptionPolicy, /spec/tolerations, /metadata/generation]}
# NamespaceLifecycle sees subresources.
- {do: POST /api/v1/namespaces, body: {metadata: {name: ending}}}
- {do: POST /api/v1/namespaces/ending/serviceaccounts, body: {metadata: {name: a}}}
- {do: DELETE /api/v1/namespaces/ending}
- {do: POST /api/v1/namespaces/ending/serviceaccounts/a/token, body: {spec: {}}}
# Writes that create.
- do: POST /apis/rbac.authorization.k8s.io/v1/clusterroles
  body: {metadata: {name: changer}, rules: [{apiGroups: ["", coordination.k8s.io], resources: [configmaps, leases], verbs: [patch, update]}]}
- do: POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
  body: {metadata: {name: changer}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: changer}, subjects: [{kind: User, name: joe}]}
- {do: &apply "PATCH apply-patch+yaml /api/v1/namespaces/default/configmaps/m?fieldManager=m", as: joe, message: false, body: &map {apiVersion: v1, kind: ConfigMap, metadata: {name: m}}}
- {do: *apply, body: {<<: *map, metadata: {name: another}}}
- {do: PUT /api/v1/namespaces/default/configmaps/m, body: *map}
- {do: *apply, body: *map}
- {do: *apply, as: joe, body: *map}
- {do: &lease PUT /apis/coordination.k8s.io/v1/namespaces/default/leases/l, as: joe, message: false, body: {metadata: {name: l}}}
- {do: *lease, body: {metadata: {name: l}}}
