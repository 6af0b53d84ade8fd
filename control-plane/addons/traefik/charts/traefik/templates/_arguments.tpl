{{- /* Traefik's static configuration, as the items of a YAML list. */}}
{{- define "traefik.arguments" }}
  {{- $v := .values }}
  {{- $config := pick $v "core" "ocsp" "certificatesResolvers" "experimental" "log" | deepCopy }}
  {{- $_ := set $config "ping" true }}
  {{- $_ = set $config "global" (omit $v.global "systemDefaultRegistry") }}
  {{- /* Any of its flags turns the API on. */}}
  {{- $_ = set $config "api" $v.api }}
  {{- $_ = set $config "accessLog" (omit $v.accessLog "timezone" | deepCopy) }}
  {{- if $v.accessLog.timezone }}
    {{- $_ = set $config.accessLog.fields.names "StartUTC" "drop" }}
  {{- end }}
  {{- if $v.tracing.otlp.enabled }}{{ $_ = set $config "tracing" $v.tracing }}{{ end }}

  {{- $_ = set $config "metrics" (omit $v.metrics "prometheus") }}
  {{- if .metricsPort }}
    {{- $prometheus := omit $v.metrics.prometheus "service" "serviceMonitor" "disableAPICheck" }}
    {{- $_ = set $config.metrics "prometheus" (set $prometheus "enabled" true) }}
  {{- end }}

  {{- $_ = set $config "entryPoints" dict }}
  {{- range $name, $port := $v.ports }}
    {{- $entryPoint := omit $port "port" "protocol" "containerPort" "hostPort" "hostIP" "expose" "exposedPort" "targetPort" "nodePort" "appProtocol" | deepCopy }}
    {{- /* Off the host's network, hostIP is the address of hostPort alone. */}}
    {{- $host := ternary ($port.hostIP | default "") "" (not (not $v.hostNetwork)) }}
    {{- if contains ":" $host }}{{ $host = printf "[%s]" $host }}{{ end }}
    {{- $_ := set $entryPoint "address" (printf "%s:%d/%s" $host (int $port.port) (lower $port.protocol)) }}
    {{- $redirect := $entryPoint.http.redirections.entryPoint }}
    {{- with $redirect.to }}
      {{- /* Clients must be sent to the Service's port, not the container's. */}}
      {{- if hasKey $v.ports (toString .) }}
        {{- $_ = set $redirect "to" (printf ":%d" (int (get $v.ports .).exposedPort)) }}
      {{- else if not (hasPrefix ":" (toString .)) }}
        {{- fail (printf "ports.%s redirects to %v, which is not among the ports" $name .) }}
      {{- end }}
    {{- end }}
    {{- $_ = set $config.entryPoints $name $entryPoint }}
  {{- end }}

  {{- $providers := deepCopy $v.providers }}
  {{- $service := ternary (print .Release.Namespace "/" .name) "" $v.service.enabled }}
  {{- with $providers.kubernetesIngress }}
    {{- /* Traefik prefers the Service to an address that is given. */}}
    {{- if and .publishedService.enabled (not (or .ingressEndpoint.ip .ingressEndpoint.hostname)) }}
      {{- $_ = set .ingressEndpoint "publishedService" (.publishedService.pathOverride | default $service) }}
    {{- end }}
    {{- $_ = unset . "publishedService" }}
  {{- end }}
  {{- with $providers.kubernetesIngressNGINX }}
    {{- $_ = set . "publishService" (ternary (.publishService.pathOverride | default $service) "" .publishService.enabled) }}
  {{- end }}
  {{- with $providers.kubernetesGateway.statusAddress }}
    {{- $published := dict "name" (.service.name | default $.name) "namespace" (.service.namespace | default $.Release.Namespace) }}
    {{- $_ = set . "service" (ternary $published dict (and .service.enabled $v.service.enabled (not (or .ip .hostname)))) }}
  {{- end }}
  {{- $_ = set $providers "file" dict }}
  {{- if $v.providers.file.enabled }}
    {{- $_ = set $providers "file" (dict "directory" "/etc/traefik/dynamic" "watch" $v.providers.file.watch) }}
  {{- end }}
  {{- $_ = set $config "providers" $providers }}

  {{- /* Of a flag that is given twice, Traefik would keep one value or join both; the user's must win. */}}
  {{- $additional := concat ($v.globalArguments | default list) ($v.additionalArguments | default list) | toStrings }}
  {{- $overridden := dict }}
  {{- range $additional }}{{ $_ = set $overridden (splitList "=" . | first | lower) true }}{{ end }}
  {{- $flags := dict }}
  {{- range $key, $value := $config }}{{ include "traefik.flags" (list $flags $key $value) }}{{ end }}
  {{- range $name, $value := $flags }}
    {{- if not (hasKey $overridden (print "--" (lower $name))) }}
- {{ printf "--%s=%s" $name $value | toJson }}
    {{- end }}
  {{- end }}
  {{- range $additional }}
- {{ toJson . }}
  {{- end }}
{{- end }}

{{- /* Takes a map of flags, a path and a value; adds the value's flags. `enabled` is the flag of its section. */}}
{{- define "traefik.flags" }}
  {{- $flags := index . 0 }}
  {{- $path := index . 1 }}
  {{- $value := index . 2 }}
  {{- if kindIs "map" $value }}
    {{- if dig "enabled" true $value }}
      {{- if $value.enabled }}{{ $_ := set $flags $path "true" }}{{ end }}
      {{- range $key, $inner := omit $value "enabled" }}
        {{- include "traefik.flags" (list $flags (print $path "." $key) $inner) }}
      {{- end }}
    {{- end }}
  {{- else if kindIs "slice" $value }}
    {{- if and $value (kindIs "map" (first $value)) }}
      {{- range $index, $item := $value }}
        {{- include "traefik.flags" (list $flags (printf "%s[%d]" $path $index) $item) }}
      {{- end }}
    {{- else if $value }}
      {{- $_ := set $flags $path (join "," $value) }}
    {{- end }}
  {{- else if kindIs "string" $value }}
    {{- if $value }}{{ $_ := set $flags $path $value }}{{ end }}
  {{- else if not (kindIs "invalid" $value) }}
    {{- /* JSON writes large numbers without an exponent. */}}
    {{- $_ := set $flags $path (toJson $value) }}
  {{- end }}
{{- end }}
