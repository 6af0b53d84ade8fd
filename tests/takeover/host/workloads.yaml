apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local-path}
provisioner: rancher.io/local-path
volumeBindingMode: WaitForFirstConsumer
---
# As K3s's provisioner creates it.
apiVersion: v1
kind: PersistentVolume
metadata: {name: pvc-1, annotations: {pv.kubernetes.io/provisioned-by: rancher.io/local-path}}
spec:
  storageClassName: local-path
  capacity: {storage: 1Mi}
  accessModes: [ReadWriteOnce]
  persistentVolumeReclaimPolicy: Delete
  claimRef: {namespace: default, name: data-db-0}
  local: {path: /var/lib/rancher/k3s/storage/pvc-1_default_data-db-0}
  nodeAffinity:
    required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1]}]}]}
---
{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: "secret\n"}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: db}, data: {settings: "settings\n"}}
---
{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {selector: {app: db}, clusterIP: 10.43.0.80, ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      initContainers:
        - {name: init, image: IMAGE, command: [sh, -c, echo init >> /data/starts], volumeMounts: [{name: data, mountPath: /data}]}
      containers:
        - name: main
          image: IMAGE
          command: [httpd, -f, -h, /srv]
          volumeMounts:
            - {name: data, mountPath: /srv/data}
            - {name: data, mountPath: /srv/part, subPath: part}
            - {name: scratch, mountPath: /srv/scratch}
            - {name: secret, mountPath: /srv/secret}
            - {name: config, mountPath: /srv/settings, subPath: settings}
      volumes:
        - {name: scratch, emptyDir: {}}
        - {name: secret, secret: {secretName: db}}
        - {name: config, configMap: {name: db}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: client}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec: {containers: [{name: main, image: IMAGE, command: [sleep, "9999"]}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once}
spec:
  template:
    spec:
      restartPolicy: OnFailure
      containers: [{name: main, image: IMAGE, command: [sh, -c, echo ran >> /log/once], volumeMounts: [{name: log, mountPath: /log}]}]
      volumes: [{name: log, hostPath: {path: /var/log}}]
---
# Two packaged components that have a .skip file. This one is known by its answer at the cluster's DNS address.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: coredns
  namespace: kube-system
  annotations: {objectset.rio.cattle.io/owner-gvk: "k3s.cattle.io/v1, Kind=Addon", objectset.rio.cattle.io/owner-name: coredns}
spec:
  selector: {matchLabels: {k8s-app: kube-dns}}
  template:
    metadata: {labels: {k8s-app: kube-dns}}
    spec: {containers: [{name: main, image: IMAGE, command: [sh, -c, echo edited > /index.html; exec httpd -f -p 53 -h /]}]}
---
apiVersion: v1
kind: Service
metadata: {name: kube-dns, namespace: kube-system}
spec: {selector: {k8s-app: kube-dns}, clusterIP: 10.43.0.10, ports: [{port: 53}]}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: local-path-provisioner
  namespace: kube-system
  annotations: {objectset.rio.cattle.io/owner-gvk: "k3s.cattle.io/v1, Kind=Addon", objectset.rio.cattle.io/owner-name: local-storage}
spec:
  selector: {matchLabels: {app: provisioner}}
  template:
    metadata: {labels: {app: provisioner}}
    spec: {containers: [{name: main, image: IMAGE, command: [sleep, "9999"]}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: local-path-config, namespace: kube-system}
data:
  config.json: '{"nodePathMap": [{"node": "DEFAULT_PATH_FOR_NON_LISTED_NODES", "paths": ["/var/lib/rancher/k3s/storage"]}]}'
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: helmcharts.helm.cattle.io}
spec:
  group: helm.cattle.io
  scope: Namespaced
  names: {plural: helmcharts, kind: HelmChart}
  versions:
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
