{{- /* Traefik's own chart has templates of these three names, and users' values refer to them. */}}
{{- define "traefik.name" }}{{ .Values.nameOverride | default .Chart.Name }}{{ end }}
{{- define "traefik.namespace" }}{{ .Release.Namespace }}{{ end }}
{{- define "traefik.fullname" }}
  {{- $app := include "traefik.name" . }}
  {{- .Values.fullnameOverride | default (ternary .Release.Name (print .Release.Name "-" $app) (contains $app .Release.Name)) }}
{{- end }}

{{- /* Starts an object. Takes the chart, the apiVersion, the kind and metadata to merge over the usual. */}}
{{- define "traefik.object" }}
{{- $chart := index . 0 }}
{{- $metadata := dict "name" $chart.name "labels" (deepCopy $chart.labels) }}
{{- if not (has (index . 2) (list "ClusterRole" "ClusterRoleBinding" "IngressClass" "GatewayClass")) }}
  {{- $_ := set $metadata "namespace" $chart.Release.Namespace }}
{{- end }}
{{- range $key, $value := index . 3 }}
  {{- if $value }}{{ $_ := mergeOverwrite $metadata (dict $key $value) }}{{ end }}
{{- end }}
---
apiVersion: {{ index . 1 }}
kind: {{ index . 2 }}
metadata: {{ toJson $metadata }}
{{- end }}

{{- /* The entries of a map that are set, as YAML. */}}
{{- define "traefik.fields" }}
  {{- range $key, $value := . }}
    {{- if or $value (kindIs "bool" $value) (kindIs "float64" $value) (kindIs "int64" $value) }}
{{ $key }}: {{ toJson $value }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* An entry point's name as that of a port. */}}
{{- define "traefik.portName" }}
  {{- lower . | trunc 15 | trimAll "-" }}
{{- end }}

{{- /* Warning events on the HelmChart, which go with the upgrade that removes their cause. */}}
{{- define "traefik.warnings" }}
{{- with .unknown }}
  {{- $_ := set $.warnings "UnknownValues" (print "The packaged Traefik chart ignores these values: " (join ", " .)) }}
{{- end }}
{{- $involved := dict "apiVersion" "helm.cattle.io/v1" "kind" "HelmChart" "namespace" .Release.Namespace "name" .Release.Name }}
{{- if and .warnings (.Capabilities.APIVersions.Has "helm.cattle.io/v1/HelmChart") }}
  {{- /* kubectl describe selects events by UID. */}}
  {{- $helmChart := lookup "helm.cattle.io/v1" "HelmChart" .Release.Namespace .Release.Name }}
  {{- $_ := set $involved "uid" (dig "metadata" "uid" "" $helmChart) }}
{{- end }}
{{- range $reason, $message := .warnings }}
{{- include "traefik.object" (list $ "v1" "Event" (dict "name" (printf "%s.%s.%d" $.name (lower $reason) $.Release.Revision))) }}
type: Warning
reason: {{ $reason }}
message: {{ toJson $message }}
involvedObject: {{ toJson $involved }}
source: {component: traefik-chart}
count: 1
firstTimestamp: {{ dateInZone "2006-01-02T15:04:05Z" now "UTC" | quote }}
lastTimestamp: {{ dateInZone "2006-01-02T15:04:05Z" now "UTC" | quote }}
{{- end }}
{{- end }}
