{{- /* The pod template. */}}
{{- define "traefik.pod" }}
{{- $v := .values }}
{{- $annotations := tpl (toYaml ($v.deployment.podAnnotations | default dict)) .root | fromYaml }}
{{- if and .metricsPort (not $v.metrics.prometheus.serviceMonitor.enabled) }}
  {{- $port := int .metricsPort.port | toString }}
  {{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/path" "/metrics" "prometheus.io/port" $port) }}
{{- end }}
{{- $_ := include "traefik.volumes" . }}
metadata:
  labels: {{ merge (deepCopy .labels) (tpl (toYaml ($v.deployment.podLabels | default dict)) .root | fromYaml) | toJson }}
  annotations: {{ toJson $annotations }}
spec:
  serviceAccountName: {{ toJson .serviceAccount }}
  automountServiceAccountToken: true
  {{- $fields := merge
    (pick $v "hostNetwork" "nodeSelector" "tolerations" "priorityClassName")
    (pick $v.deployment "terminationGracePeriodSeconds" "initContainers" "imagePullSecrets" "hostAliases" "dnsPolicy" "dnsConfig" "runtimeClassName" "shareProcessNamespace" "hostUsers")
  }}
  {{- include "traefik.fields" (set $fields "securityContext" $v.podSecurityContext) | indent 2 }}
  {{- /* Users' selectors refer to the release by templates. */}}
  {{- with pick $v "affinity" "topologySpreadConstraints" }}
  {{- tpl (toYaml .) $.root | nindent 2 }}
  {{- end }}
  volumes: {{ toJson .volumes }}
  containers:
    - name: {{ toJson .name }}
      {{- include "traefik.container" . | indent 6 }}
    {{- range $v.deployment.additionalContainers }}
    - {{ toJson . }}
    {{- end }}
{{- end }}

{{- define "traefik.container" }}
{{- $v := .values }}
{{- $registry := $v.image.registry | default $v.global.systemDefaultRegistry | default "" | trimSuffix "/" }}
{{- $image := list $registry (required "the value image.repository is missing" $v.image.repository) | compact | join "/" }}
{{- if $v.image.digest }}
image: {{ print $image "@" $v.image.digest | toJson }}
{{- else }}
image: {{ print $image ":" (required "the value image.tag is missing" $v.image.tag) | toJson }}
{{- end }}
imagePullPolicy: {{ toJson $v.image.pullPolicy }}
args:
  {{- include "traefik.arguments" . | indent 2 }}
ports:
  {{- range $name, $port := $v.ports }}
  - name: {{ include "traefik.portName" $name | toJson }}
    containerPort: {{ $port.containerPort | default $port.port | int }}
    {{- include "traefik.fields" (pick $port "protocol" "hostPort" "hostIP") | indent 4 }}
  {{- if $port.http3.enabled }}
  - name: {{ include "traefik.portName" (print $name "-http3") | toJson }}
    containerPort: {{ int $port.port }}
    protocol: UDP
    {{- if $port.hostPort }}
    hostPort: {{ $port.http3.advertisedPort | default $port.hostPort | int }}
    {{- include "traefik.fields" (pick $port "hostIP") | indent 4 }}
    {{- end }}
  {{- end }}
  {{- end }}
{{- $ping := $v.ports.traefik | default dict }}
{{- $port := $v.deployment.healthchecksPort | default $ping.port | required "without ports.traefik, the value deployment.healthchecksPort is needed" }}
{{- $get := dict "port" $port "scheme" ($v.deployment.healthchecksScheme | default "HTTP") }}
{{- with $v.deployment.healthchecksHost | default (and $v.hostNetwork $ping.hostIP) }}{{ $_ := set $get "host" . }}{{ end }}
{{- range list "readiness" "liveness" }}
{{- $path := get $v.deployment (print . "Path") | default "/ping" }}
{{ . }}Probe: {{ set (get $v (print . "Probe")) "httpGet" (merge (dict "path" $path) $get) | toJson }}
{{- end }}
volumeMounts: {{ toJson .mounts }}
env: {{ include "traefik.env" . }}
{{- include "traefik.fields" (merge (pick $v "envFrom" "resources" "securityContext" "startupProbe") (pick $v.deployment "lifecycle")) }}
{{- end }}

{{- /* The environment as JSON; the user's variables replace those of the same name. */}}
{{- define "traefik.env" }}
  {{- $v := .values }}
  {{- $own := dict
    "POD_NAME" (dict "valueFrom" (dict "fieldRef" (dict "fieldPath" "metadata.name")))
    "POD_NAMESPACE" (dict "valueFrom" (dict "fieldRef" (dict "fieldPath" "metadata.namespace")))
    "USER" (dict "value" "traefik")
  }}
  {{- with $v.accessLog.timezone }}{{ $_ := set $own "TZ" (dict "value" .) }}{{ end }}
  {{- $limit := (($v.resources).limits).memory | default "" | toJson | trimAll "\"" }}
  {{- $number := regexFind "^[0-9.]+" $limit }}
  {{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 }}
  {{- with mulf $number (get $units (trimPrefix $number $limit)) $v.deployment.goMemLimitPercentage | int64 }}
    {{- $_ := set $own "GOMEMLIMIT" (dict "value" (toString .)) }}
  {{- end }}
  {{- range $v.env }}{{ $_ := unset $own (toString .name) }}{{ end }}
  {{- $env := list }}
  {{- range $name, $variable := $own }}{{ $env = append $env (set $variable "name" $name) }}{{ end }}
  {{- concat $env ($v.env | default list) | toJson }}
{{- end }}

{{- /* Sets .volumes and .mounts. */}}
{{- define "traefik.volumes" }}
  {{- $v := .values }}
  {{- $data := dict "emptyDir" dict }}
  {{- if $v.persistence.enabled }}
    {{- $data = dict "persistentVolumeClaim" (dict "claimName" ($v.persistence.existingClaim | default .name)) }}
  {{- end }}
  {{- $own := list
    (list $v.persistence.name $data (set (pick $v.persistence "subPath") "mountPath" $v.persistence.path))
    (list "tmp" (dict "emptyDir" dict) (dict "mountPath" "/tmp"))
  }}
  {{- if $v.experimental.plugins }}
    {{- $own = append $own (list "plugins" (dict "emptyDir" dict) (dict "mountPath" "/plugins-storage")) }}
  {{- end }}
  {{- if $v.providers.file.enabled }}
    {{- $source := dict "configMap" (dict "name" (print .name "-file-provider")) }}
    {{- $own = append $own (list "traefik-extra-config" $source (dict "mountPath" "/etc/traefik/dynamic")) }}
  {{- end }}
  {{- range $index, $volume := $v.volumes }}
    {{- $name := tpl (required (printf "the value volumes[%d].name is missing" $index) .name) $.root }}
    {{- $field := get (dict "secret" "secretName" "configMap" "name") (toString .type) }}
    {{- if not $field }}{{ fail (printf "the value volumes[%d].type must be secret or configMap" $index) }}{{ end }}
    {{- $mount := dict "mountPath" .mountPath "readOnly" true }}
    {{- $own = append $own (list (replace "." "-" $name) (dict .type (dict $field $name)) $mount) }}
  {{- end }}

  {{- /* The user's volume of the same name, or mount at the same path, replaces the chart's. */}}
  {{- $volumes := $v.deployment.additionalVolumes | default list }}
  {{- $mounts := tpl (toYaml ($v.additionalVolumeMounts | default list)) .root | fromYamlArray }}
  {{- $taken := dict }}
  {{- range $volumes }}{{ $_ := set $taken (toString .name) true }}{{ end }}
  {{- range $mounts }}{{ $_ := set $taken (toString .mountPath) true }}{{ end }}
  {{- range reverse $own }}
    {{- if not (hasKey $taken (first .)) }}{{ $volumes = prepend $volumes (set (index . 1) "name" (first .)) }}{{ end }}
    {{- if not (hasKey $taken (toString (last .).mountPath)) }}{{ $mounts = prepend $mounts (set (last .) "name" (first .)) }}{{ end }}
  {{- end }}
  {{- $_ := set . "volumes" $volumes }}
  {{- $_ = set . "mounts" $mounts }}
{{- end }}
