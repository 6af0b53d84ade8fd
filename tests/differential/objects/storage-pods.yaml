apiVersion: v1
kind: Pod
metadata:
  name: local
spec:
  automountServiceAccountToken: false
  serviceAccountName: default
  containers:
  - {name: app, image: 'app:1'}
  volumes:
  - name: v0
    emptyDir: {medium: Memory, sizeLimit: 64Mi}
  - name: v1
    hostPath: {path: /var/data, type: DirectoryOrCreate}
  - name: v2
    image: {reference: 'example.com/data:1', pullPolicy: Never}
  - name: v3
    image: {reference: example.com/data}
---
apiVersion: v1
kind: Pod
metadata:
  name: remote
spec:
  automountServiceAccountToken: false
  serviceAccountName: default
  containers:
  - {name: app, image: 'app:1'}
  volumes:
  - name: v0
    nfs: {server: nfs.example.com, path: /exports, readOnly: true}
  - name: v1
    persistentVolumeClaim: {claimName: data, readOnly: true}
  - name: v2
    csi: {driver: csi.example.com, fsType: ext4, volumeAttributes: {a: b}, nodePublishSecretRef: {name: s}}
---
apiVersion: v1
kind: Pod
metadata:
  name: files
spec:
  automountServiceAccountToken: false
  serviceAccountName: default
  containers:
  - {name: app, image: 'app:1'}
  volumes:
  - name: v0
    secret: {secretName: s, defaultMode: 256, optional: true, items: [{key: a, path: dir/a, mode: 256}]}
  - name: v1
    configMap: {name: c, defaultMode: 292, items: [{key: a, path: dir}, {key: b, path: dir/b, mode: 256}]}
  - name: v2
    downwardAPI:
      defaultMode: 292
      items:
      - {path: labels, mode: 256, fieldRef: {apiVersion: v1, fieldPath: metadata.labels}}
      - {path: cpu, resourceFieldRef: {containerName: app, resource: limits.cpu, divisor: 1m}}
---
apiVersion: v1
kind: Pod
metadata:
  name: projected
spec:
  automountServiceAccountToken: false
  serviceAccountName: default
  containers:
  - {name: app, image: 'app:1'}
  volumes:
  - name: v0
    projected:
      defaultMode: 292
      sources:
      - secret: {name: s, optional: true, items: [{key: a, path: a, mode: 256}]}
      - configMap: {name: c, items: [{key: b, path: a/b}]}
      - downwardAPI: {items: [{path: name, fieldRef: {fieldPath: metadata.name}}]}
      - serviceAccountToken: {path: token, audience: vault, expirationSeconds: 600}
---
apiVersion: v1
kind: Pod
metadata:
  name: ephemeral
spec:
  automountServiceAccountToken: false
  serviceAccountName: default
  containers:
  - {name: app, image: 'app:1'}
  volumes:
  - name: v0
    ephemeral:
      volumeClaimTemplate:
        metadata: {labels: {a: b}, annotations: {c: d}}
        spec:
          accessModes: [ReadWriteOnce]
          storageClassName: fast
          volumeMode: Filesystem
          resources: {requests: {storage: 1Gi}, limits: {storage: 2500m}}
          dataSource: {kind: PersistentVolumeClaim, name: origin}
---
apiVersion: v1
kind: Pod
metadata:
  name: in-tree-0
spec:
  automountServiceAccountToken: false
  serviceAccountName: default
  containers:
  - {name: app, image: 'app:1'}
  volumes:
  - name: v0
    gcePersistentDisk: {pdName: disk, fsType: ext4, partition: 1, readOnly: true}
  - name: v1
    awsElasticBlockStore: {volumeID: vol-1, fsType: ext4, partition: 1, readOnly: true}
  - name: v2
    azureDisk: {diskName: disk, diskURI: /subscriptions/s/disk, kind: Managed, cachingMode: None, fsType: xfs}
  - name: v3
    azureDisk: {diskName: disk, diskURI: 'https://example.com/disk.vhd'}
---
apiVersion: v1
kind: Pod
metadata:
  name: in-tree-1
spec:
  automountServiceAccountToken: false
  serviceAccountName: default
  containers:
  - {name: app, image: 'app:1'}
  volumes:
  - name: v0
    fc: {targetWWNs: [500a0982991b8dc5], lun: 2, fsType: ext4, readOnly: true}
  - name: v1
    fc: {wwids: [3600508b400105e21]}
  - name: v2
    flocker: {datasetName: data}
  - name: v3
    quobyte: {registry: 'a.example.com:7861,[fd00::1]:7861', volume: data, tenant: t, user: u, group: g}
---
apiVersion: v1
kind: Pod
metadata:
  name: in-tree-2
spec:
  automountServiceAccountToken: false
  serviceAccountName: default
  containers:
  - {name: app, image: 'app:1'}
  volumes:
  - name: v0
    vsphereVolume: {volumePath: disk.vmdk, fsType: ext4, storagePolicyName: gold, storagePolicyID: id}
  - name: v1
    photonPersistentDisk: {pdID: id, fsType: ext4}
  - name: v2
    portworxVolume: {volumeID: id, fsType: ext4, readOnly: true}
  - name: v3
    iscsi:
      targetPortal: 192.0.2.1:3260
      portals: ['192.0.2.2:3260']
      iqn: iqn.2001-04.com.example:storage
      initiatorName: eui.0123456789abcdef
      lun: 1
      iscsiInterface: tcp
      chapAuthDiscovery: true
      chapAuthSession: true
      secretRef: {name: s}
---
apiVersion: v1
kind: Pod
metadata:
  name: in-tree-3
spec:
  automountServiceAccountToken: false
  serviceAccountName: default
  containers:
  - {name: app, image: 'app:1'}
  volumes:
  - name: v0
    rbd: {monitors: [mon], image: i, pool: p, user: u, keyring: /k, secretRef: {name: s}}
  - name: v1
    cephfs: {monitors: [mon], path: /p, user: u, secretFile: /f, secretRef: {name: s}}
  - name: v2
    cinder: {volumeID: id, fsType: ext4, secretRef: {name: s}}
  - name: v3
    glusterfs: {endpoints: gluster, path: data}
---
apiVersion: v1
kind: Pod
metadata:
  name: in-tree-4
spec:
  automountServiceAccountToken: false
  serviceAccountName: default
  containers:
  - {name: app, image: 'app:1'}
  volumes:
  - name: v0
    flexVolume: {driver: example.com/lvm, options: {example.com/size: big}, secretRef: {name: s}}
  - name: v1
    azureFile: {secretName: s, shareName: share}
  - name: v2
    scaleIO: {gateway: g, system: s, volumeName: v, storageMode: ThickProvisioned, secretRef: {name: s}}
  - name: v3
    storageos: {volumeName: v, volumeNamespace: ns, secretRef: {name: s}}
---
apiVersion: v1
kind: Pod
metadata:
  name: in-tree-5
spec:
  automountServiceAccountToken: false
  serviceAccountName: default
  containers:
  - {name: app, image: 'app:1'}
  volumes:
  - name: v0
    gitRepo: {repository: 'https://example.com/r.git', revision: main, directory: src}
  - name: v1
    flocker: {datasetUUID: id}
