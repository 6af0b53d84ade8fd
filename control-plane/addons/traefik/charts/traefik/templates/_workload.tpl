{{- /* The Deployment or DaemonSet, and what belongs to it. */}}
{{- define "traefik.workload" }}
{{- $v := .values }}
{{- $kind := get (dict "deployment" "Deployment" "daemonset" "DaemonSet") (toString $v.deployment.kind | lower) }}
{{- if not $kind }}{{ fail "the value deployment.kind must be Deployment or DaemonSet" }}{{ end }}

{{- $strategy := dict "type" ($v.updateStrategy.type | default "RollingUpdate") }}
{{- if eq $strategy.type "RollingUpdate" }}
  {{- /* A second pod cannot start beside one that holds the host's ports. */}}
  {{- $exclusive := $v.hostNetwork }}
  {{- range $v.ports }}{{ $exclusive = or $exclusive .hostPort }}{{ end }}
  {{- $rolling := dict "maxUnavailable" 0 "maxSurge" 1 }}
  {{- if and $exclusive (not $v.updateStrategy.rollingUpdate) }}
    {{- $rolling = dict "maxUnavailable" 1 "maxSurge" 0 }}
  {{- end }}
  {{- $_ := set $strategy "rollingUpdate" (mergeOverwrite $rolling $v.updateStrategy.rollingUpdate) }}
{{- end }}

{{- if $v.deployment.enabled }}
{{- /* The event expires; this annotation stays. */}}
{{- $annotations := deepCopy ($v.deployment.annotations | default dict) }}
{{- with .unknown }}{{ $_ := set $annotations "skiff.io/unknown-values" (join ", " .) }}{{ end }}
{{- include "traefik.object" (list . "apps/v1" $kind (dict "labels" $v.deployment.labels "annotations" $annotations)) }}
spec:
  selector: {matchLabels: {{ toJson .selector }}}
  {{ ternary "strategy" "updateStrategy" (eq $kind "Deployment") }}: {{ toJson $strategy }}
  {{- if and (eq $kind "Deployment") (not $v.autoscaling.enabled) }}
  {{- include "traefik.fields" (pick $v.deployment "replicas") | indent 2 }}
  {{- end }}
  {{- include "traefik.fields" (pick $v.deployment "revisionHistoryLimit" "minReadySeconds") | indent 2 }}
  template:
    {{- include "traefik.pod" . | indent 4 }}
{{- end }}

{{- if $v.autoscaling.enabled }}
{{- include "traefik.object" (list . "autoscaling/v2" "HorizontalPodAutoscaler" dict) }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ toJson .name }}}
  {{- include "traefik.fields" (omit $v.autoscaling "enabled") | indent 2 }}
{{- end }}

{{- if $v.podDisruptionBudget.enabled }}
{{- include "traefik.object" (list . "policy/v1" "PodDisruptionBudget" dict) }}
spec:
  selector: {matchLabels: {{ toJson .selector }}}
  {{- include "traefik.fields" (omit $v.podDisruptionBudget "enabled") | indent 2 }}
{{- end }}

{{- with $v.persistence }}
{{- if and .enabled (not .existingClaim) }}
{{- $annotations := merge (dict "helm.sh/resource-policy" "keep") (.annotations | default dict) }}
{{- include "traefik.object" (list $ "v1" "PersistentVolumeClaim" (dict "annotations" $annotations)) }}
spec:
  accessModes: [{{ toJson .accessMode }}]
  resources: {requests: {storage: {{ toJson .size }}}}
  {{- if hasKey . "storageClass" }}
  storageClassName: {{ toJson .storageClass }}
  {{- end }}
  {{- include "traefik.fields" (pick . "volumeName") | indent 2 }}
{{- end }}
{{- end }}

{{- with $v.providers.file }}
{{- if .enabled }}
{{- include "traefik.object" (list $ "v1" "ConfigMap" (dict "name" (print $.name "-file-provider"))) }}
data:
  config.yml: {{ ternary .content (toYaml (.content | default dict)) (kindIs "string" .content) | toJson }}
{{- end }}
{{- end }}
{{- end }}
