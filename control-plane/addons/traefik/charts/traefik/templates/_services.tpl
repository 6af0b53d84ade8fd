{{- /* The Services: `default`, the additional ones, and that of the metrics. */}}
{{- define "traefik.services" }}
{{- $v := .values }}
{{- range $key, $service := set (deepCopy $v.service.additionalServices) "default" $v.service }}
{{- if $service.enabled }}
  {{- $name := ternary $.name (print $.name "-" $key) (eq $key "default") }}
  {{- /* Ports by the suffix of their Service's name. */}}
  {{- $groups := dict }}
  {{- range $portName, $port := $v.ports }}
    {{- if and (kindIs "map" $port.expose) (get $port.expose $key) }}
      {{- $own := include "traefik.portName" $portName }}
      {{- $entry := dict "name" $own "port" (int $port.exposedPort) "protocol" $port.protocol "targetPort" ($port.targetPort | default $own) }}
      {{- range $field, $value := pick $port "nodePort" "appProtocol" }}
        {{- if $value }}{{ $_ := set $entry $field $value }}{{ end }}
      {{- end }}
      {{- $entries := list $entry }}
      {{- if $port.http3.enabled }}
        {{- $own = include "traefik.portName" (print $portName "-http3") }}
        {{- $http3 := dict "name" $own "protocol" "UDP" "targetPort" $own "port" ($port.http3.advertisedPort | default $port.exposedPort | int) }}
        {{- $entries = append $entries (merge $http3 $entry) }}
      {{- end }}
      {{- range $entries }}
        {{- $suffix := ternary "-udp" "" (and (eq .protocol "UDP") (not (dig "single" true $service))) }}
        {{- $_ := set $groups $suffix (append (get $groups $suffix | default list) .) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- if not $groups }}{{ fail (printf "no port is exposed on the Service %s: set ports.NAME.expose.%s" $name $key) }}{{ end }}
  {{- $spec := pick $service "type" "ipFamilyPolicy" "ipFamilies" "externalIPs" "loadBalancerSourceRanges" "loadBalancerClass" }}
  {{- $spec = mergeOverwrite $spec ($service.spec | default dict) }}
{{- range $suffix, $ports := $groups }}
{{- $annotations := merge dict (ternary $service.annotationsUDP $service.annotationsTCP (eq $suffix "-udp") | default dict) ($service.annotations | default dict) }}
{{- include "traefik.object" (list $ "v1" "Service" (dict "name" (print $name $suffix) "labels" $service.labels "annotations" $annotations)) }}
spec:
  {{- include "traefik.fields" (merge (dict "selector" $.selector "ports" $ports) $spec) | indent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{- with and .metricsPort $v.metrics.prometheus }}
{{- $component := dict "app.kubernetes.io/component" "metrics" }}
{{- $port := include "traefik.portName" .entryPoint }}
{{- if or .service.enabled .serviceMonitor.enabled }}
{{- $labels := merge dict $component (.service.labels | default dict) }}
{{- include "traefik.object" (list $ "v1" "Service" (dict "name" (print $.name "-metrics") "labels" $labels "annotations" .service.annotations)) }}
spec:
  selector: {{ toJson $.selector }}
  ports: [{name: metrics, port: {{ int $.metricsPort.port }}, protocol: TCP, targetPort: {{ toJson $port }}}]
{{- end }}
{{- if not .serviceMonitor.enabled }}
{{- else if or .disableAPICheck ($.Capabilities.APIVersions.Has "monitoring.coreos.com/v1") }}
{{- with .serviceMonitor }}
{{- include "traefik.object" (list $ "monitoring.coreos.com/v1" "ServiceMonitor" (dict "namespace" .namespace "labels" .additionalLabels)) }}
spec:
  jobLabel: {{ .jobLabel | default $.Release.Name | toJson }}
  selector: {matchLabels: {{ merge dict $component $.selector | toJson }}}
  namespaceSelector: {{ .namespaceSelector | default (dict "matchNames" (list $.Release.Namespace)) | toJson }}
  endpoints:
    - port: metrics
      {{- include "traefik.fields" (omit . "enabled" "namespace" "namespaceSelector" "additionalLabels" "jobLabel") | indent 6 }}
{{- end }}
{{- else }}
  {{- $_ := set $.warnings "ServiceMonitorSkipped" "metrics.prometheus.serviceMonitor needs the CRDs of monitoring.coreos.com/v1" }}
{{- end }}
{{- end }}
{{- end }}
