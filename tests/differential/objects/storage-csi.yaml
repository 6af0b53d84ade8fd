apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: fast
provisioner: csi.example.com
parameters: {type: ssd}
reclaimPolicy: Retain
allowVolumeExpansion: true
mountOptions: [noatime]
volumeBindingMode: WaitForFirstConsumer
allowedTopologies:
- matchLabelExpressions: [{key: topology.kubernetes.io/zone, values: [a, b]}]
- matchLabelExpressions: [{key: failure-domain.beta.kubernetes.io/zone, values: [c]}]
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata:
  name: gold
driverName: csi.example.com
parameters: {iops: "1000"}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: driver
spec:
  attachRequired: false
  podInfoOnMount: true
  storageCapacity: true
  requiresRepublish: true
  seLinuxMount: true
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent, Ephemeral]
  nodeAllocatableUpdatePeriodSeconds: 10
---
# Kept small: 1.36 warns about tokenRequests without serviceAccountTokenInSecrets, which 1.34 lacks.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: with-tokens
spec:
  tokenRequests: [{audience: vault, expirationSeconds: 600}]
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata:
  name: node
spec:
  drivers:
  - {name: csi.example.com, nodeID: id, topologyKeys: [example.com/zone], allocatable: {count: 16}}
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata:
  name: capacity
storageClassName: fast
capacity: 100Gi
maximumVolumeSize: 10Gi
nodeTopology:
  matchLabels: {beta.kubernetes.io/os: linux}
  matchExpressions: [{key: beta.kubernetes.io/arch, operator: In, values: [amd64]}]
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata:
  name: named
spec: {attacher: csi.example.com, nodeName: node, source: {persistentVolumeName: volume}}
status:
  attached: true
  attachmentMetadata: {device: /dev/sdb}
  attachError: {message: m, errorCode: 8, time: "2020-01-01T00:00:00Z"}
  detachError: {message: m}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata:
  name: inline
spec:
  attacher: csi.example.com
  nodeName: node
  source:
    inlineVolumeSpec:
      accessModes: [ReadWriteOnce]
      csi: {driver: csi.example.com, volumeHandle: handle}
      persistentVolumeReclaimPolicy: Retain
      volumeMode: Filesystem
