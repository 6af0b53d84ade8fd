{{- define "traefik.rbac" }}
{{- $v := .values }}
{{- if not $v.serviceAccount.name }}
{{- include "traefik.object" (list . "v1" "ServiceAccount" (dict "annotations" $v.serviceAccountAnnotations)) }}
automountServiceAccountToken: false
{{- end }}

{{- if $v.rbac.enabled }}
{{- $name := print .name "-" .Release.Namespace }}
{{- $labels := dict }}
{{- range $v.rbac.aggregateTo }}{{ $_ := set $labels (print "rbac.authorization.k8s.io/aggregate-to-" .) "true" }}{{ end }}
{{- include "traefik.object" (list . "rbac.authorization.k8s.io/v1" "ClusterRole" (dict "name" $name "labels" $labels)) }}
rules:
  - {apiGroups: [""], resources: [configmaps, namespaces, nodes, secrets, services], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [pods], verbs: [get]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingressclasses, ingresses], verbs: [get, list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [update]}
  {{- if $v.providers.kubernetesCRD.enabled }}
  - {apiGroups: [traefik.io], resources: ["*"], verbs: [get, list, watch]}
  {{- end }}
  {{- if $v.providers.kubernetesGateway.enabled }}
  - {apiGroups: [gateway.networking.k8s.io], resources: ["*"], verbs: [get, list, watch]}
  - {apiGroups: [gateway.networking.k8s.io], resources: ["*/status"], verbs: [update]}
  {{- end }}
{{- include "traefik.object" (list . "rbac.authorization.k8s.io/v1" "ClusterRoleBinding" (dict "name" $name)) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ toJson $name }}}
subjects: [{kind: ServiceAccount, namespace: {{ toJson .Release.Namespace }}, name: {{ toJson .serviceAccount }}}]
{{- end }}
{{- end }}
