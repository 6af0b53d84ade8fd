apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web, hash: a1, tenant: t}}
spec:
  automountServiceAccountToken: false
  containers: [{name: app, image: "nginx:1.27"}]
  nodeSelector: {beta.kubernetes.io/arch: amd64}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
        - matchExpressions:
          - {key: failure-domain.beta.kubernetes.io/zone, operator: In, values: [a, b]}
          - {key: cores, operator: Gt, values: ["4"]}
        - matchFields: [{key: metadata.name, operator: NotIn, values: [node-1]}]
      preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 10
        preference:
          matchExpressions: [{key: ssd, operator: Exists}, {key: rack, operator: NotIn, values: [r1]}]
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web, hash: a1, tenant: t}}
spec:
  automountServiceAccountToken: false
  containers: [{name: app, image: "nginx:1.27"}]
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: topology.kubernetes.io/zone
        labelSelector: {matchLabels: {app: db}}
        namespaces: [data]
        namespaceSelector: {matchLabels: {team: a}}
        matchLabelKeys: [tenant]
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector: {matchExpressions: [{key: app, operator: In, values: [web]}]}
          matchLabelKeys: [hash]
          mismatchLabelKeys: [tenant]
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web, hash: a1, tenant: t}}
spec:
  automountServiceAccountToken: false
  containers: [{name: app, image: "nginx:1.27"}]
  tolerations:
  - {key: gpu, operator: Equal, value: a100, effect: NoSchedule}
  - {operator: Exists, effect: NoExecute, tolerationSeconds: 30}
  topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: DoNotSchedule
    minDomains: 2
    nodeAffinityPolicy: Honor
    nodeTaintsPolicy: Ignore
    labelSelector: {matchLabels: {app: web}}
    matchLabelKeys: [hash]
  - {maxSkew: 2, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway}
