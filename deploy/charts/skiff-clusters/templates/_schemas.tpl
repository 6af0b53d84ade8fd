{{/* A Kubernetes type. The controller checks its fields, and names one that is unknown. */}}
{{- define "skiff.embedded" -}}
{type: object, x-kubernetes-preserve-unknown-fields: true, description: {{ quote . }}}
{{- end }}

{{- define "skiff.strings" -}}
{type: object, additionalProperties: {type: string}, description: {{ quote . }}}
{{- end }}

{{- define "skiff.immutable" -}}
x-kubernetes-validations: [{rule: self == oldSelf, message: {{ . }} is immutable}]
{{- end }}

{{- define "skiff.conditions" -}}
type: array
x-kubernetes-list-type: map
x-kubernetes-list-map-keys: [type]
items:
  type: object
  required: [type, status, reason, message, lastTransitionTime]
  properties:
    type: {type: string}
    status: {type: string, enum: ["True", "False", Unknown]}
    reason: {type: string}
    message: {type: string}
    lastTransitionTime: {type: string, format: date-time}
    observedGeneration: {type: integer, format: int64}
{{- end }}

{{- define "skiff.sync" -}}
type: object
description: What shared mode copies to the host, or for storageClasses from it. priorityClasses is refused.
default: {}
properties:
  {{- range $kind, $enabled := dict "services" true "configMaps" true "secrets" true "persistentVolumeClaims" true "ingresses" false "priorityClasses" false "storageClasses" false }}
  {{ $kind }}:
    type: object
    default: {}
    properties:
      enabled: {type: boolean, default: {{ $enabled }}}
      selector: {{ include "skiff.strings" "Only objects with these labels." }}
      {{- if eq $kind "ingresses" }}
      disableTLSSecretTranslation:
        type: boolean
        description: An Ingress's TLS Secrets are those of the cluster's namespace on the host.
      {{- end }}
  {{- end }}
{{- end }}
