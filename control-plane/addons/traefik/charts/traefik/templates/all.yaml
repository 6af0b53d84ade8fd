{{- /* Reads the values once, and renders every object. Names and selectors are those of Traefik's own chart. */}}
{{- $chart := dict "root" . "Values" .Values "Files" .Files "Release" .Release "Capabilities" .Capabilities "warnings" dict }}
{{- $_ := include "traefik.readValues" $chart }}
{{- $v := $chart.values }}
{{- $_ = mergeOverwrite .Values (pick $v "nameOverride" "fullnameOverride") }}

{{- $_ = set $chart "name" (include "traefik.fullname" .) }}
{{- $_ = set $chart "serviceAccount" ($v.serviceAccount.name | default $chart.name) }}
{{- $instance := $v.instanceLabelOverride | default (print .Release.Name "-" .Release.Namespace) }}
{{- $_ = set $chart "selector" (dict "app.kubernetes.io/name" (include "traefik.name" .) "app.kubernetes.io/instance" $instance) }}
{{- $labels := dict "helm.sh/chart" (print .Chart.Name "-" .Chart.Version) "app.kubernetes.io/managed-by" .Release.Service }}
{{- $_ = set $chart "labels" (merge $labels $chart.selector ($v.commonLabels | default dict)) }}

{{- range $name, $port := $v.ports }}
  {{- if not $port.port }}{{ fail (printf "the value ports.%s.port is missing" $name) }}{{ end }}
  {{- $_ = set $port "protocol" ($port.protocol | default "TCP" | upper) }}
  {{- $_ = set $port "exposedPort" ($port.exposedPort | default $port.port) }}
{{- end }}
{{- $_ = set $chart "metricsPort" (get $v.ports ($v.metrics.prometheus.entryPoint | default "")) }}

{{- include "traefik.rbac" $chart }}
{{- include "traefik.workload" $chart }}
{{- include "traefik.services" $chart }}
{{- include "traefik.routing" $chart }}
{{- range $v.extraObjects }}
---
{{ tpl (ternary . (toYaml .) (kindIs "string" .)) $ }}
{{- end }}
{{- include "traefik.warnings" $chart }}
