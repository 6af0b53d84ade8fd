apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec:
  minAvailable: 50%
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector: {matchLabels: {app: web}}
status:
  observedGeneration: 1
  disruptionsAllowed: 1
  currentHealthy: 3
  desiredHealthy: 2
  expectedPods: 4
  disruptedPods: {web-1: "2026-01-01T00:00:00Z"}
  conditions:
  - {type: DisruptionAllowed, status: "True", reason: Fine, message: fine, lastTransitionTime: "2026-01-01T00:00:00Z"}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec:
  maxUnavailable: 1
  selector:
    matchExpressions: [{key: app, operator: In, values: [web, db]}, {key: tier, operator: Exists}]
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: web}
value: 1000
preemptionPolicy: Never
description: batch work
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: web}
handler: runsc
overhead: {podFixed: {cpu: 100m, memory: 64Mi}}
scheduling:
  nodeSelector: {beta.kubernetes.io/os: linux}
  tolerations: [{key: sandbox, operator: Equal, value: gvisor, effect: NoSchedule}]
