# Workloads that stored.py has kube-controller-manager roll out.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {note: "<a> & b"}}
    spec: {containers: [{name: app, image: "app:2", ports: [{containerPort: 80}], resources: {limits: {cpu: 0.5}}}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}, annotations: {note: "<a> & b"}}
    spec:
      containers:
      - {name: app, image: "app:2", env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]}
      volumes: [{name: host, hostPath: {path: /var/log}}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: app, image: "app:2", volumeMounts: [{name: data, mountPath: /data}]}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
