apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: selected
spec:
  accessModes: [ReadWriteOnce, ReadOnlyMany]
  resources: {requests: {storage: 2Gi}, limits: {storage: 4Gi}}
  selector:
    matchLabels: {tier: fast}
    matchExpressions: [{key: zone, operator: In, values: [a]}]
  storageClassName: fast
  volumeAttributesClassName: gold
  volumeMode: Block
  volumeName: volume
status:
  phase: Bound
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  allocatedResources: {storage: 2Gi, example.com/iops: "100"}
  allocatedResourceStatuses: {storage: NodeResizePending}
  conditions: [{type: Resizing, status: "True", reason: r, message: m, lastTransitionTime: "2020-01-01T00:00:00Z"}]
  currentVolumeAttributesClassName: silver
  modifyVolumeStatus: {status: InProgress, targetVolumeAttributesClassName: gold}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: restored
spec:
  accessModes: [ReadWriteOncePod]
  resources: {requests: {storage: 1500m}}
  storageClassName: ""
  dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: snapshot}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: populated
  annotations: {volume.beta.kubernetes.io/storage-class: slow}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Gi}}
  dataSourceRef: {apiGroup: example.com, kind: Archive, name: archive}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: cloned
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
  dataSource: {kind: PersistentVolumeClaim, name: origin}
  dataSourceRef: {kind: PersistentVolumeClaim, name: origin, namespace: ""}
