{{- define "pod" -}}
serviceAccountName: shop
containers:
- name: shop
  image: {{ .Values.image }}
  ports: [{name: http, containerPort: 8080}]
  resources: {limits: {cpu: 0.5, memory: 64Mi}}
  env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
  readinessProbe: {httpGet: {port: http}}
volumes: [{name: settings, projected: {sources: [{serviceAccountToken: {path: token}}]}}]
{{- end -}}
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: {{ .Values.replicas }}
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec: {{- include "pod" . | nindent 6 }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: shop}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: shop}
  minReplicas: {{ .Values.minReplicas | default 1 }}
  maxReplicas: 5
  behavior: {scaleDown: {stabilizationWindowSeconds: 60}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: stock}
spec:
  serviceName: shop
  selector: {matchLabels: {app: stock}}
  template:
    metadata: {labels: {app: stock}}
    spec: {{- include "pod" . | nindent 6 }}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: report}
spec:
  schedule: "@yearly"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          {{- include "pod" . | nindent 10 }}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec:
  type: NodePort
  selector: {app: shop}
  ports: [{port: 80, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: shop}
spec:
  podSelector: {}
  ingress: [{ports: [{port: 8080}]}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: shop}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: shop}
roleRef: {kind: ClusterRole, name: view}
subjects: [{kind: Group, name: staff}]
---
apiVersion: v1
kind: Secret
metadata: {name: shop}
stringData: {image: {{ .Values.image | quote }}}
---
apiVersion: example.com/v1
kind: Shelf
metadata: {name: shop}
spec:
  image: {{ .Values.image }}
  rows: [{name: top}]
