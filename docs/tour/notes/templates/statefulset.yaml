apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  # POST adds a line; every request lists the lines.
  notes: |
    #!/bin/sh
    touch /data/notes
    if [ "$REQUEST_METHOD" = POST ]; then
        printf '%s\n' "$(head -c "${CONTENT_LENGTH:-0}")" >> /data/notes
        sync /data/notes
    fi
    printf 'Content-Type: text/plain\r\n\r\n'
    cat /data/notes
  # Uses the CPU for a moment, and names the pod.
  work: |
    #!/bin/sh
    head -c 10000000 /dev/zero | sha256sum > /dev/null
    printf 'Content-Type: text/plain\r\n\r\n'
    hostname
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
spec:
  serviceName: {{ .Release.Name }}
  selector:
    matchLabels: {app: {{ .Release.Name }}}
  template:
    metadata:
      labels: {app: {{ .Release.Name }}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534}
      containers:
        - name: httpd
          image: {{ .Values.image | quote }}
          command: [httpd, -f, -p, "8080", -h, /srv]
          ports:
            - {name: http, containerPort: 8080}
          resources:
            requests: {cpu: 100m}
          volumeMounts:
            - {name: scripts, mountPath: /srv/cgi-bin}
            - {name: data, mountPath: /data}
      volumes:
        - name: scripts
          configMap: {name: {{ .Release.Name }}, defaultMode: 0555}
  # Without a storageClassName, claims get the default class, local-path.
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: {{ .Values.storage }}}
  # So that the tour leaves nothing behind. The default, Retain, keeps the data of a deleted StatefulSet.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ .Release.Name }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ .Release.Name }}}
  minReplicas: 1
  maxReplicas: {{ .Values.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: 30}
