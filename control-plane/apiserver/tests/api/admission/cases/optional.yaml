# The plugins that are off by default.
enable: >-
  AlwaysAdmit,AlwaysPullImages,DenyServiceExternalIPs,EventRateLimit,ExtendedResourceToleration,LimitPodHardAntiAffinityTopology,NamespaceAutoProvision,NamespaceExists,OwnerReferencesPermissionEnforcement,PodNodeSelector,PodTolerationRestriction
disable: ServiceAccount,DefaultTolerationSeconds,TaintNodesByCondition
plugins:
- name: EventRateLimit
  configuration: {apiVersion: eventratelimit.admission.k8s.io/v1alpha1, kind: Configuration, limits: [{type: Server, qps: 100, burst: 100}]}
- name: PodNodeSelector
  configuration: {podNodeSelectorPluginConfig: {clusterDefaultNodeSelector: pool=shared, team: "pool=team,disk=ssd"}}
- name: PodTolerationRestriction
  configuration: {apiVersion: podtolerationrestriction.admission.k8s.io/v1alpha1, kind: Configuration, default: [{key: shared, operator: Exists}]}
requests:
- &try POST /api/v1/namespaces/default/pods?dryRun=All
- &team POST /api/v1/namespaces/team/pods?dryRun=All
- &containers [{name: c, image: "i:1"}]
- &owner {apiVersion: v1, kind: Secret, name: s, uid: "1"}
steps:
# A plugin that is disabled does nothing.
- {do: POST /api/v1/nodes, body: {metadata: {name: n1}}, show: [/spec/taints]}
- do: *try
  body: {metadata: {name: p}, spec: {initContainers: [{name: i, image: i, imagePullPolicy: Never}], containers: [{name: c, image: "i:1", resources: {limits: {example.com/gpu: "1", cpu: "1"}}}]}}
  show: [/spec/initContainers/0/imagePullPolicy, /spec/containers/0/imagePullPolicy, /spec/nodeSelector, /spec/tolerations]
- do: *try
  body: {metadata: {name: p}, spec: {containers: *containers, affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone}]}}}}
- {do: POST /api/v1/namespaces/default/services, body: {metadata: {name: s}, spec: {externalIPs: [192.0.2.7], ports: [{port: 80}]}}}
- {do: POST /api/v1/namespaces/default/services, body: {metadata: {name: s}, spec: {ports: [{port: 80}]}}}
- {do: PATCH merge-patch+json /api/v1/namespaces/default/services/s, body: {spec: {externalIPs: [192.0.2.7]}}}
# NamespaceAutoProvision.
- {do: POST /api/v1/namespaces/team/configmaps, body: {metadata: {name: m}}}
- {do: GET /api/v1/namespaces/team, show: [/status/phase]}
# PodNodeSelector and PodTolerationRestriction.
- {do: *try, body: {metadata: {name: p}, spec: {nodeSelector: {pool: team}, containers: *containers}}}
- do: PATCH merge-patch+json /api/v1/namespaces/team
  body:
    metadata:
      annotations:
        scheduler.alpha.kubernetes.io/node-selector: pool = team
        scheduler.alpha.kubernetes.io/defaultTolerations: '[{"key": "team", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60}]'
        scheduler.alpha.kubernetes.io/tolerationsWhitelist: '[{"key": "team", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 90}]'
- do: *team
  body: {metadata: {name: p}, spec: {nodeSelector: {disk: ssd}, tolerations: [{key: team, operator: Exists, effect: NoExecute, tolerationSeconds: 5}], containers: *containers}}
  show: [/spec/nodeSelector, /spec/tolerations]
- {do: *team, body: {metadata: {name: p}, spec: {nodeSelector: {disk: hdd}, containers: *containers}}}
- {do: *team, body: {metadata: {name: p}, spec: {tolerations: [{key: team, operator: Exists, effect: NoExecute}], containers: *containers}}}
# OwnerReferencesPermissionEnforcement.
- do: POST /apis/rbac.authorization.k8s.io/v1/clusterroles
  body:
    metadata: {name: writer}
    rules:
    - {apiGroups: [""], resources: [configmaps], verbs: [create, patch]}
    - {apiGroups: [""], resources: [secrets/finalizers], resourceNames: [own], verbs: [update]}
- do: POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
  body: {metadata: {name: writer}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: writer}, subjects: [{kind: User, name: joe}]}
- {do: &maps POST /api/v1/namespaces/team/configmaps, as: joe, body: {metadata: {name: a, ownerReferences: [*owner]}}}
- {do: *maps, as: joe, message: false, body: {metadata: {name: b, ownerReferences: [{<<: *owner, blockOwnerDeletion: true}]}}}
- {do: *maps, as: joe, body: {metadata: {name: b, ownerReferences: [{<<: *owner, name: own, blockOwnerDeletion: true}]}}}
- {do: PATCH merge-patch+json /api/v1/namespaces/team/configmaps/m, as: joe, message: false, body: {metadata: {ownerReferences: [*owner]}}}
- {do: PATCH merge-patch+json /api/v1/namespaces/team/configmaps/b, as: joe, body: {data: {a: b}}}
