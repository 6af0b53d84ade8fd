apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  finalizers: [example.com/hold]
spec:
  holderIdentity: one
  leaseDurationSeconds: 15
  leaseTransitions: 2
  acquireTime: "2020-01-01T00:00:00.000000Z"
  renewTime: "2020-01-01T01:00:00.123456+01:00"
  strategy: OldestEmulationVersion
  preferredHolder: two
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata:
  name: v1.local.example.com
  annotations: {differential/keep-name: "true"}
spec: {group: local.example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 10}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata:
  name: v1beta1.remote.example.com
  annotations: {differential/keep-name: "true"}
spec:
  group: remote.example.com
  version: v1beta1
  groupPriorityMinimum: 100
  versionPriority: 10
  caBundle: Y2E=
  insecureSkipTLSVerify: false
  service: {namespace: other, name: api, port: 8443}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
spec:
  matchingPrecedence: 500
  priorityLevelConfiguration: {name: workload-low}
  distinguisherMethod: {type: ByUser}
  rules:
  - subjects:
    - {kind: User, user: {name: jane}}
    - {kind: Group, group: {name: staff}}
    - {kind: ServiceAccount, serviceAccount: {namespace: other, name: robot}}
    resourceRules:
    - {verbs: [get], apiGroups: ["*"], resources: [pods], namespaces: [other]}
    - {verbs: ["*"], apiGroups: [""], resources: ["*"], clusterScope: true}
    nonResourceRules: [{verbs: [get], nonResourceURLs: [/healthz/*]}]
status:
  conditions: [{type: Checked, status: "True"}]
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
spec:
  type: Limited
  limited:
    nominalConcurrencyShares: 10
    lendablePercent: 20
    borrowingLimitPercent: 50
    limitResponse: {type: Queue, queuing: {queues: 16, handSize: 4, queueLengthLimit: 20}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
spec: {type: Limited, limited: {limitResponse: {type: Reject}}}
