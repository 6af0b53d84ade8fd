{{- /* The IngressClass, the Gateway and Traefik's own custom resources. */}}
{{- define "traefik.routing" }}
{{- $v := .values }}
{{- if $v.ingressClass.enabled }}
{{- $name := $v.ingressClass.name | default .name }}
{{- $annotation := "ingressclass.kubernetes.io/is-default-class" }}
{{- /* Of two default classes the newer wins, which would take new Ingresses from the cluster's own controller. */}}
{{- $isDefault := true }}
{{- range (lookup "networking.k8s.io/v1" "IngressClass" "" "").items }}
  {{- if and (ne .metadata.name $name) (eq (dig "metadata" "annotations" $annotation "" .) "true") }}
    {{- $isDefault = false }}
  {{- end }}
{{- end }}
{{- $annotations := dict $annotation (dig "isDefaultClass" $isDefault $v.ingressClass | toString) }}
{{- include "traefik.object" (list . "networking.k8s.io/v1" "IngressClass" (dict "name" $name "annotations" $annotations)) }}
spec: {controller: traefik.io/ingress-controller}
{{- end }}

{{- range $name, $route := $v.ingressRoute }}
{{- if .enabled }}
{{- include "traefik.object" (list $ "traefik.io/v1alpha1" "IngressRoute" (set (pick . "labels" "annotations") "name" (print $.Release.Name "-" $name))) }}
spec:
  {{- include "traefik.fields" (set (pick . "entryPoints" "tls") "ingressClassName" $v.providers.kubernetesCRD.ingressClass) | indent 2 }}
  routes:
    - kind: Rule
      match: {{ required (printf "the value ingressRoute.%s.matchRule is missing" $name) .matchRule | toJson }}
      {{- include "traefik.fields" (pick . "services" "middlewares") | indent 6 }}
{{- end }}
{{- end }}

{{- range $kind, $objects := dict "TLSOption" $v.tlsOptions "TLSStore" $v.tlsStore }}
{{- range $name, $spec := $objects }}
{{- /* An empty section has become true, which means nothing here. */}}
{{- range list "clientAuth" "defaultCertificate" "defaultGeneratedCert" }}
  {{- if kindIs "bool" (get $spec .) }}{{ $_ := unset $spec . }}{{ end }}
{{- end }}
{{- include "traefik.object" (list $ "traefik.io/v1alpha1" $kind (dict "name" $name "labels" .labels)) }}
spec: {{ omit . "labels" | toJson }}
{{- end }}
{{- end }}

{{- if not $v.providers.kubernetesGateway.enabled }}
{{- else if .Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1" }}
{{- include "traefik.gateway" . }}
{{- else }}
  {{- $_ := set .warnings "GatewaySkipped" "providers.kubernetesGateway needs the CRDs of gateway.networking.k8s.io/v1" }}
{{- end }}
{{- end }}

{{- define "traefik.gateway" }}
{{- $v := .values }}
{{- if $v.gatewayClass.enabled }}
{{- include "traefik.object" (list . "gateway.networking.k8s.io/v1" "GatewayClass" (pick $v.gatewayClass "name" "labels")) }}
spec: {controllerName: traefik.io/gateway-controller}
{{- end }}
{{- if $v.gateway.enabled }}
{{- $metadata := set (pick $v.gateway "namespace" "annotations") "name" ($v.gateway.name | default "traefik-gateway") }}
{{- include "traefik.object" (list . "gateway.networking.k8s.io/v1" "Gateway" $metadata) }}
spec:
  gatewayClassName: {{ $v.gatewayClass.name | default .name | toJson }}
  {{- include "traefik.fields" (pick $v.gateway "infrastructure") | indent 2 }}
  listeners:
    {{- range $name, $listener := $v.gateway.listeners }}
    - name: {{ toJson $name }}
      {{- include "traefik.fields" (pick . "port" "protocol" "hostname") | indent 6 }}
      {{- with .namespacePolicy }}
      allowedRoutes: {namespaces: {{ ternary (dict "from" .) . (kindIs "string" .) | toJson }}}
      {{- end }}
      {{- with pick . "mode" "certificateRefs" }}
      tls: {{ toJson . }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
