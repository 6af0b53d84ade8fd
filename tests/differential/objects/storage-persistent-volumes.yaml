apiVersion: v1
kind: PersistentVolume
metadata:
  name: csi
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  csi:
    driver: csi.example.com
    volumeHandle: handle
    fsType: ext4
    volumeAttributes: {a: b}
    controllerPublishSecretRef: {name: s, namespace: default}
    controllerExpandSecretRef: {name: s, namespace: default}
    nodeStageSecretRef: {name: s, namespace: default}
    nodePublishSecretRef: {name: s, namespace: default}
    nodeExpandSecretRef: {name: s, namespace: default}
  claimRef: {name: data, namespace: elsewhere}
  mountOptions: [noatime]
  persistentVolumeReclaimPolicy: Retain
  storageClassName: fast
  volumeAttributesClassName: gold
  volumeMode: Block
status: {phase: Available, message: m, reason: r, lastPhaseTransitionTime: "2020-01-01T00:00:00Z"}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: local
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  local: {path: /mnt/disk, fsType: ext4}
  nodeAffinity:
    required:
      nodeSelectorTerms:
      - matchExpressions: [{key: failure-domain.beta.kubernetes.io/zone, operator: In, values: [a]}]
        matchFields: [{key: metadata.name, operator: In, values: [node]}]
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: recycled
  annotations:
    volume.beta.kubernetes.io/mount-options: hard
    volume.beta.kubernetes.io/storage-class: slow
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  nfs: {server: nfs.example.com, path: /exports, readOnly: true}
  persistentVolumeReclaimPolicy: Recycle
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: hostpath
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  hostPath: {path: /var/data, type: DirectoryOrCreate}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: gce
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  gcePersistentDisk: {pdName: disk, fsType: ext4, partition: 1, readOnly: true}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: aws
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  awsElasticBlockStore: {volumeID: vol-1, fsType: ext4, partition: 1, readOnly: true}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: azuredisk
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  azureDisk: {diskName: disk, diskURI: /subscriptions/s/disk, kind: Managed, cachingMode: None, fsType: xfs}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: fc
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  fc: {targetWWNs: [500a0982991b8dc5], lun: 2, fsType: ext4, readOnly: true}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: flocker
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  flocker: {datasetName: data}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: quobyte
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  quobyte: {registry: 'a.example.com:7861,[fd00::1]:7861', volume: data, tenant: t, user: u, group: g}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: vsphere
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  vsphereVolume: {volumePath: disk.vmdk, fsType: ext4, storagePolicyName: gold, storagePolicyID: id}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: photon
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  photonPersistentDisk: {pdID: id, fsType: ext4}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: portworx
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  portworxVolume: {volumeID: id, fsType: ext4, readOnly: true}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: iscsi
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  iscsi:
    targetPortal: 192.0.2.1:3260
    portals: ['192.0.2.2:3260']
    iqn: iqn.2001-04.com.example:storage
    initiatorName: eui.0123456789abcdef
    lun: 1
    iscsiInterface: tcp
    chapAuthDiscovery: true
    chapAuthSession: true
    secretRef: {name: s, namespace: default}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: rbd
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  rbd: {monitors: [mon], image: i, pool: p, user: u, keyring: /k, secretRef: {name: s, namespace: default}}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: cephfs
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  cephfs: {monitors: [mon], path: /p, user: u, secretFile: /f, secretRef: {name: s, namespace: default}}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: cinder
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  cinder: {volumeID: id, fsType: ext4, secretRef: {name: s, namespace: default}}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: glusterfs
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  glusterfs: {endpoints: gluster, path: data, endpointsNamespace: default}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: flex
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  flexVolume: {driver: example.com/lvm, options: {example.com/size: big}, secretRef: {name: s, namespace: default}}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: azurefile
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  azureFile: {secretName: s, shareName: share, secretNamespace: default}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: scaleio
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  scaleIO: {gateway: g, system: s, volumeName: v, storageMode: ThickProvisioned, secretRef: {name: s, namespace: default}}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: storageos
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  storageos: {volumeName: v, volumeNamespace: ns, secretRef: {name: s, namespace: default}}
