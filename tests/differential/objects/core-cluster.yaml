apiVersion: v1
kind: Namespace
metadata:
  name: namespace
  labels: {team: a}
spec:
  finalizers: [example.com/cleanup]
status:
  phase: Active
  conditions:
  - {type: NamespaceContentRemaining, status: "False", reason: None, lastTransitionTime: "2026-01-01T00:00:00Z"}
---
apiVersion: v1
kind: Node
metadata:
  name: spec
spec:
  podCIDR: 10.42.7.0/24
  podCIDRs: [10.42.7.0/24, "2001:db8:7::/64"]
  providerID: example://node
  externalID: node
  unschedulable: true
  taints:
  - {key: example.com/dedicated, value: db, effect: NoSchedule}
  - {key: draining, effect: NoExecute, timeAdded: "2026-01-01T00:00:00Z"}
  configSource:
    configMap: {name: kubelet, namespace: default, kubeletConfigKey: config}
---
apiVersion: v1
kind: Node
metadata:
  name: status
  annotations:
    scheduler.alpha.kubernetes.io/taints: '[{"key": "a", "effect": "NoSchedule"}]'
    scheduler.alpha.kubernetes.io/preferAvoidPods: '{"preferAvoidPods": [{"podSignature": {"podController": {"controller": true}}}]}'
spec:
  podCIDR: 10.42.8.0/24
status:
  capacity: {cpu: "4", pods: "110", example.com/dongle: "2"}
  allocatable: {cpu: 3500m, pods: "110"}
  phase: Running
  addresses:
  - {type: InternalIP, address: 192.0.2.10}
  conditions:
  - {type: Ready, status: "True", reason: KubeletReady, lastTransitionTime: "2026-01-01T00:00:00Z"}
  daemonEndpoints:
    kubeletEndpoint: {Port: 10250}
  nodeInfo:
    architecture: amd64
    swap: {capacity: 1024}
  images:
  - {names: [nginx], sizeBytes: 1000}
  volumesInUse: [kubernetes.io/csi/a]
  volumesAttached:
  - {name: kubernetes.io/csi/a, devicePath: /dev/a}
  runtimeHandlers:
  - {name: runc, features: {recursiveReadOnlyMounts: true, userNamespaces: true}}
  features: {supplementalGroupsPolicy: true}
  config: {error: none}
---
apiVersion: v1
kind: Event
metadata:
  name: event
involvedObject: {kind: Pod, name: web, namespace: default, fieldPath: "spec.containers{app}"}
related: {kind: Node, name: node}
eventTime: "2026-01-01T00:00:00.000000Z"
series: {count: 2, lastObservedTime: "2026-01-01T00:00:01.000000Z"}
firstTimestamp: "2026-01-01T00:00:00Z"
lastTimestamp: "2026-01-01T00:00:01Z"
count: 2
type: Normal
action: Start
reason: Started
message: Started the container
source: {component: kubelet, host: node}
reportingComponent: example.com/kubelet
reportingInstance: node
---
apiVersion: events.k8s.io/v1
kind: Event
metadata:
  name: event
regarding: {kind: Pod, name: web, namespace: default}
related: {kind: Node, name: node}
eventTime: "2026-01-01T00:00:00.000000Z"
series: {count: 2, lastObservedTime: "2026-01-01T00:00:01.000000Z"}
type: Warning
action: Bind
reason: Failed
note: The node is gone
reportingController: example.com/scheduler
reportingInstance: scheduler-1
