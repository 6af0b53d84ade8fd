{{- $tag := .Values.image.tag | default .Chart.AppVersion | replace "+" "-" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: skiff-cluster-controller
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/name: skiff-cluster-controller}
spec:
  # It has no leader election. Running clusters do not need it.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: skiff-cluster-controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: skiff-cluster-controller}
    spec:
      serviceAccountName: skiff-cluster-controller
      enableServiceLinks: false
      nodeSelector: {{ toJson .Values.controller.nodeSelector }}
      tolerations: {{ toJson .Values.controller.tolerations }}
      priorityClassName: {{ quote .Values.controller.priorityClassName }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: controller
          image: {{ printf "%s:%s" .Values.image.repository $tag | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/local/bin/skiff, cluster, controller]
          args:
            - {{ printf "--image=%s" .Values.image.repository | quote }}
            - {{ printf "--image-tag=%s" $tag | quote }}
            - --image-pull-policy={{ .Values.image.pullPolicy }}
            {{- range .Values.image.pullSecrets }}
            - {{ printf "--image-pull-secret=%s" . | quote }}
            {{- end }}
            {{- with .Values.host.clusterCIDR }}
            - {{ printf "--cluster-cidr=%s" . | quote }}
            {{- end }}
            - --kubelet-role=skiff-cluster-kubelet
            - --kubelet-reader-role=skiff-cluster-kubelet-reader
            - --debug={{ .Values.controller.debug }}
          env: {{ toJson .Values.controller.extraEnv }}
          resources: {{ toJson .Values.controller.resources }}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
