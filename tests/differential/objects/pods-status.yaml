apiVersion: v1
kind: Pod
metadata: {name: running}
spec:
  nodeName: a
  containers: [{name: a, image: "a:1"}]
status:
  phase: Running
  observedGeneration: 1
  qosClass: BestEffort
  reason: Reason
  message: text
  startTime: "2026-01-01T00:00:00Z"
  hostIP: 192.0.2.1
  hostIPs: [{ip: 192.0.2.1}, {ip: "2001:db8::1"}]
  podIP: 10.42.0.2
  podIPs: [{ip: 10.42.0.2}, {ip: "fd00::2"}]
  conditions:
  - {type: Ready, status: "True", observedGeneration: 1, lastTransitionTime: "2026-01-01T00:00:00Z"}
  - {type: example.com/ready, status: "False", reason: Reason, message: text}
  containerStatuses:
  - name: a
    image: a:1
    imageID: a@sha256:0
    containerID: containerd://a
    ready: true
    started: true
    restartCount: 1
    state: {running: {startedAt: "2026-01-01T00:00:00Z"}}
    lastState: {terminated: {exitCode: 1, reason: Error}}
    user: {linux: {uid: 1, gid: 2, supplementalGroups: [3]}}
    volumeMounts: [{name: a, mountPath: /a, readOnly: true, recursiveReadOnly: Disabled}]
---
apiVersion: v1
kind: Pod
metadata: {name: devices}
spec:
  restartPolicy: Never
  resourceClaims: [{name: gpu, resourceClaimTemplateName: a}]
  initContainers: [{name: init, image: "a:1"}]
  containers:
  - {name: a, image: "a:1", resources: {limits: {cpu: "1", example.com/nic: "1"}, claims: [{name: gpu}]}}
status:
  phase: Pending
  nominatedNodeName: a
  resourceClaimStatuses: [{name: gpu, resourceClaimName: a-gpu}]
  extendedResourceClaimStatus:
    resourceClaimName: a-nic
    requestMappings: [{containerName: a, resourceName: example.com/nic, requestName: a}]
  initContainerStatuses:
  - {name: init, image: "a:1", imageID: a, ready: true, restartCount: 0, state: {terminated: {exitCode: 0}}}
  containerStatuses:
  - name: a
    image: a:1
    imageID: a
    ready: false
    restartCount: 0
    state: {waiting: {reason: PodInitializing}}
    allocatedResources: {cpu: "1"}
    resources: {requests: {cpu: "1"}, limits: {cpu: "1"}}
    allocatedResourcesStatus:
    - {name: "claim:gpu", resources: [{resourceID: a, health: Healthy}]}
    - {name: example.com/nic, resources: [{resourceID: b, health: Unknown}]}
