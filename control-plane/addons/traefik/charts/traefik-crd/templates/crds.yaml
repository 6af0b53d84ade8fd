{{- /*
The kinds that Traefik's kubernetesCRD provider watches. Traefik validates their specs, so the schemas keep every field.
Deleting a CRD deletes its objects, so Helm must keep them all.
*/}}
{{- $plurals := dict
  "IngressRoute" "ingressroutes"
  "IngressRouteTCP" "ingressroutetcps"
  "IngressRouteUDP" "ingressrouteudps"
  "Middleware" "middlewares"
  "MiddlewareTCP" "middlewaretcps"
  "ServersTransport" "serverstransports"
  "ServersTransportTCP" "serverstransporttcps"
  "TLSOption" "tlsoptions"
  "TLSStore" "tlsstores"
  "TraefikService" "traefikservices"
}}
{{- $owned := dict }}
{{- $foreign := dict }}
{{- range (lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" "").items }}
  {{- $release := dig "metadata" "annotations" "meta.helm.sh/release-name" "" . }}
  {{- $namespace := dig "metadata" "annotations" "meta.helm.sh/release-namespace" "" . }}
  {{- $isOwned := and (eq $release $.Release.Name) (eq $namespace $.Release.Namespace) }}
  {{- $_ := set (ternary $owned $foreign $isOwned) .metadata.name . }}
{{- end }}

{{- range $kind, $plural := $plurals }}
{{- $name := printf "%s.traefik.io" $plural }}
{{- $_ := unset $owned $name }}
{{- /* A CRD that the user installed serves as well, and Helm would refuse to adopt it. */}}
{{- if not (hasKey $foreign $name) }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  group: traefik.io
  scope: Namespaced
  names:
    kind: {{ $kind }}
    listKind: {{ $kind }}List
    plural: {{ $plural }}
    singular: {{ lower $kind }}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          properties:
            spec:
              type: object
              description: See the reference of {{ $kind }} in Traefik's documentation.
              x-kubernetes-preserve-unknown-fields: true
              {{- if hasPrefix "IngressRoute" $kind }}
              required: [routes]
              properties:
                entryPoints: {type: array, items: {type: string}}
                routes: {type: array, items: {type: object, x-kubernetes-preserve-unknown-fields: true}}
              {{- end }}
{{- end }}
{{- end }}

{{- /* K3s's release of this name has more CRDs, such as the Gateway API's, which an upgrade would delete. */}}
{{- range $name, $crd := $owned }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: {{ $name }}
  labels: {{ toJson $crd.metadata.labels }}
  annotations: {{ set $crd.metadata.annotations "helm.sh/resource-policy" "keep" | toJson }}
spec: {{ toJson $crd.spec }}
{{- end }}
