{{- /*
Sets .values to the values that known-values.yaml lists, in today's spelling, and .unknown to the paths of the others.
*/}}
{{- define "traefik.readValues" }}
  {{- $values := deepCopy .Values }}
  {{- $_ := include "traefik.migrate" $values }}
  {{- $known := .Files.Get "known-values.yaml" | fromYaml }}
  {{- $call := dict "given" $values "known" $known "path" "" "unknown" dict }}
  {{- $_ = include "traefik.section" $call }}
  {{- $_ = set . "values" $call.result }}
  {{- $_ = set . "unknown" (keys $call.unknown | sortAlpha) }}
{{- end }}

{{- /* Moves the values that earlier versions of Traefik's chart had elsewhere. */}}
{{- define "traefik.migrate" }}
  {{- include "traefik.move" (list . "logs.general" "log") }}
  {{- include "traefik.move" (list . "logs.access" "accessLog") }}
  {{- include "traefik.move" (list . "accessLog.fields.general" "accessLog.fields") }}
  {{- if kindIs "map" .certResolvers }}
    {{- range keys .certResolvers }}
      {{- include "traefik.move" (list $ (print "certResolvers." .) (print "certificatesResolvers." . ".acme")) }}
    {{- end }}
  {{- end }}
  {{- range $port := ternary .ports dict (kindIs "map" .ports) }}
    {{- if kindIs "map" $port }}
      {{- range list "redirections" "tls" "middlewares" }}
        {{- include "traefik.move" (list $port . (print "http." .)) }}
      {{- end }}
      {{- if kindIs "string" $port.redirectTo }}
        {{- $_ := set $port "redirectTo" (dict "port" $port.redirectTo) }}
      {{- end }}
      {{- include "traefik.move" (list $port "redirectTo.port" "http.redirections.entryPoint.to") }}
      {{- include "traefik.move" (list $port "redirectTo" "http.redirections.entryPoint") }}
      {{- if kindIs "bool" $port.expose }}
        {{- $_ := set $port "expose" (dict "default" $port.expose) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Takes a map and two dotted paths; merges the value at the first, if there is one, over that at the second. */}}
{{- define "traefik.move" }}
  {{- $from := splitList "." (index . 1) }}
  {{- $parent := first . }}
  {{- range initial $from }}
    {{- $parent = ternary (get $parent .) dict (kindIs "map" (get $parent .)) }}
  {{- end }}
  {{- if hasKey $parent (last $from) }}
    {{- $value := get $parent (last $from) }}
    {{- $_ := unset $parent (last $from) }}
    {{- if not (kindIs "invalid" $value) }}
      {{- range splitList "." (last .) | reverse }}{{ $value = dict . $value }}{{ end }}
      {{- $_ = mergeOverwrite (first .) $value }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Sets .result to the part of the map .given that .known lists, and adds the other paths to the set .unknown. */}}
{{- define "traefik.section" }}
  {{- $spellings := dict }}
  {{- range $key, $_ := omit .known "$switch" }}{{ $_ := set $spellings (lower $key) $key }}{{ end }}
  {{- /* The defaults are spelled as known, so another spelling is the user's, and wins. */}}
  {{- range $key, $value := deepCopy .given }}
    {{- $spelling := get $spellings (lower $key) }}
    {{- if and $spelling (ne $spelling $key) }}
      {{- $_ := mergeOverwrite (unset $.given $key) (dict $spelling $value) }}
    {{- end }}
  {{- end }}
  {{- range $key, $known := omit .known "*" }}
    {{- if and (kindIs "map" $known) $known (not (hasKey $known "$switch")) (kindIs "invalid" (index $.given $key)) }}
      {{- $_ := set $.given $key dict }}
    {{- end }}
  {{- end }}
  {{- $result := dict }}
  {{- range $key, $value := .given }}
    {{- $path := print $.path "." $key | trimPrefix "." }}
    {{- $name := ternary $key "*" (hasKey $spellings (lower $key)) }}
    {{- if not (hasKey $.known $name) }}
      {{- $_ := set $.unknown $path true }}
    {{- else if not (kindIs "invalid" $value) }}
      {{- if and (eq $name "enabled") (not (kindIs "bool" $value)) }}
        {{- fail (printf "the value %s must be true or false" $path) }}
      {{- end }}
      {{- $call := dict "given" $value "known" (index $.known $name) "path" $path "unknown" $.unknown }}
      {{- include "traefik.value" $call }}
      {{- $_ := set $result $key $call.result }}
    {{- end }}
  {{- end }}
  {{- if and (hasKey .known "enabled") (not (hasKey $result "enabled")) }}
    {{- $_ := set $result "enabled" (hasPrefix "service.additionalServices." .path) }}
  {{- end }}
  {{- $_ := set . "result" $result }}
{{- end }}

{{- /* The same for a value of any type. */}}
{{- define "traefik.value" }}
  {{- $_ := set . "result" .given }}
  {{- if kindIs "map" .known }}
    {{- if and (hasKey .known "$switch") (or (kindIs "bool" .given) (not .given)) }}
      {{- $_ = set . "result" (ne (toString .given) "false") }}
    {{- else if not (kindIs "map" .given) }}
      {{- fail (printf "the value %s must be a map" .path) }}
    {{- else if .known }}
      {{- include "traefik.section" . }}
    {{- end }}
  {{- else if kindIs "slice" .known }}
    {{- if not (kindIs "slice" .given) }}
      {{- fail (printf "the value %s must be a list" .path) }}
    {{- else if .known }}
      {{- $items := list }}
      {{- range $index, $item := .given }}
        {{- $path := printf "%s[%d]" $.path $index }}
        {{- $call := dict "given" $item "known" (first $.known) "path" $path "unknown" $.unknown }}
        {{- include "traefik.value" $call }}
        {{- $items = append $items $call.result }}
      {{- end }}
      {{- $_ = set . "result" $items }}
    {{- end }}
  {{- else if and (not .known) (kindIs "map" .given) }}
    {{- if .given }}{{ fail (printf "the value %s must not be a map" .path) }}{{ end }}
  {{- end }}
{{- end }}
