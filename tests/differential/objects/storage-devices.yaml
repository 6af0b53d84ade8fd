apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: gpu
spec:
  extendedResourceName: example.com/gpu
  selectors: [{cel: {expression: device.driver == "gpu.example.com"}}]
  config: [{opaque: {driver: gpu.example.com, parameters: {sharing: time}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: exact
spec:
  devices:
    requests:
    - name: gpu
      exactly:
        deviceClassName: gpu
        allocationMode: ExactCount
        count: 2
        # The namespace has no label that would allow `true`.
        adminAccess: false
        capacity: {requests: {memory: 1Gi}}
        selectors: [{cel: {expression: 'device.attributes["gpu.example.com"].model == "a"'}}]
        tolerations: [{key: broken, operator: Equal, value: fan, effect: NoExecute, tolerationSeconds: 60}]
    constraints:
    - {requests: [gpu], matchAttribute: example.com/numa}
    - {distinctAttribute: example.com/card}
    config: [{requests: [gpu], opaque: {driver: gpu.example.com, parameters: {sharing: time}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: allocated
spec:
  devices:
    requests: [{name: nic, exactly: {deviceClassName: nic}}]
status:
  allocation:
    allocationTimestamp: "2020-01-01T00:00:00Z"
    nodeSelector: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [node]}]}]}
    devices:
      results:
      - request: nic
        driver: nic.example.com
        pool: rack/a
        device: eth
        adminAccess: false
        shareID: 6ba7b810-9dad-11d1-80b4-00c04fd430c8
        consumedCapacity: {bandwidth: 1G}
        bindingConditions: [Attached]
        bindingFailureConditions: [Failed]
        tolerations: [{operator: Exists}]
      config: [{source: FromClass, requests: [nic], opaque: {driver: nic.example.com, parameters: {mtu: 9000}}}]
  reservedFor: [{apiGroup: example.com, resource: jobs, name: job, uid: "1234"}]
  devices:
  - driver: nic.example.com
    pool: rack/a
    device: eth
    shareID: 6ba7b810-9dad-11d1-80b4-00c04fd430c8
    conditions: [{type: Ready, status: "True", reason: Up, message: m, lastTransitionTime: "2020-01-01T00:00:00Z"}]
    data: {speed: 10}
    networkData: {interfaceName: net1, hardwareAddress: "02:00:00:00:00:01", ips: [192.0.2.5/24]}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata:
  name: alternatives
spec:
  metadata: {labels: {a: b}, annotations: {c: d}}
  spec:
    devices:
      requests:
      - name: gpu
        firstAvailable:
        - {name: large, deviceClassName: large, count: 1, tolerations: [{key: broken, operator: Exists}]}
        - {name: small, deviceClassName: small, allocationMode: All, selectors: [{cel: {expression: "true"}}]}
      config: [{requests: [gpu/large], opaque: {driver: gpu.example.com, parameters: {a: b}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata:
  name: local
spec:
  driver: gpu.example.com
  pool: {name: rack/a, generation: 1, resourceSliceCount: 2}
  nodeName: node
  devices:
  - name: gpu
    attributes: {model: {string: a}, example.com/numa: {int: 1}, ecc: {bool: true}, firmware: {version: 1.2.3-rc.1}}
    capacity: {memory: {value: 16Gi}}
    taints: [{key: broken, value: fan, effect: NoSchedule, timeAdded: "2020-01-01T00:00:00Z"}]
    bindsToNode: true
    bindingConditions: [Attached]
    bindingFailureConditions: [Failed]
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata:
  name: shared
spec:
  driver: gpu.example.com
  pool: {name: rack/a, generation: 1, resourceSliceCount: 2}
  allNodes: true
  devices:
  - name: nic
    allowMultipleAllocations: true
    capacity:
      queues: {value: "8", requestPolicy: {default: "2", validValues: ["1", "2"]}}
      memory: {value: 8Gi, requestPolicy: {default: 2Gi, validRange: {min: 1Gi, max: 4Gi, step: 1Gi}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata:
  name: per-device
spec:
  driver: gpu.example.com
  pool: {name: rack/a, generation: 1, resourceSliceCount: 2}
  perDeviceNodeSelection: true
  devices:
  - {name: a, nodeName: node}
  - {name: b, allNodes: true}
  - {name: c, nodeSelector: {nodeSelectorTerms: [{matchExpressions: [{key: rack, operator: Exists}]}]}}
---
# Kept small: 1.36 allows no devices beside sharedCounters, and omits the empty list where 1.34 writes null.
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata:
  name: counters
spec:
  driver: gpu.example.com
  pool: {name: rack/a, resourceSliceCount: 2}
  allNodes: true
  sharedCounters: [{name: card, counters: {memory: {value: 16Gi}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata:
  name: selected
spec:
  driver: gpu.example.com
  pool: {name: rack/a, generation: 1, resourceSliceCount: 2}
  nodeSelector: {nodeSelectorTerms: [{matchExpressions: [{key: rack, operator: In, values: [a]}]}]}
  devices: [{name: gpu}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata:
  name: exact
spec:
  spec:
    devices:
      requests: [{name: gpu, exactly: {deviceClassName: gpu, adminAccess: false}}]
