apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: virtualclusterpolicies.k3k.io
  annotations: {helm.sh/resource-policy: keep}
spec:
  group: k3k.io
  scope: Cluster
  names:
    kind: VirtualClusterPolicy
    listKind: VirtualClusterPolicyList
    plural: virtualclusterpolicies
    singular: virtualclusterpolicy
    shortNames: [vcp]
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {name: Mode, type: string, jsonPath: .spec.allowedMode}
        - {name: Valid, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
      schema:
        openAPIV3Schema:
          type: object
          description: >-
            The limits of the clusters in the namespaces whose label policy.k3k.io/policy-name names it. What it sets
            replaces what a Cluster asks for.
          x-kubernetes-validations:
            - rule: size(self.metadata.name) <= 63
              message: the name must have at most 63 characters, since it is a label value
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata: {type: object}
            spec:
              type: object
              default: {}
              properties:
                allowedMode:
                  type: string
                  description: The one mode that clusters may have. hcp is refused.
                  enum: [shared, virtual, hcp]
                  default: shared
                  {{ include "skiff.immutable" "allowedMode" }}
                quota: {{ include "skiff.embedded" "The ResourceQuotaSpec of each namespace." }}
                limit: {{ include "skiff.embedded" "The LimitRangeSpec of each namespace." }}
                podSecurityAdmissionLevel:
                  type: string
                  description: The level of each namespace. Without it, the pods of shared mode are held to baseline.
                  enum: [privileged, baseline, restricted]
                disableNetworkPolicy: {type: boolean, description: The clusters' pods may reach the host's pods and nodes.}
                defaultNodeSelector: {{ include "skiff.strings" "The nodeSelector of every cluster." }}
                defaultPriorityClass: {type: string, description: The priorityClass of every cluster.}
                defaultServerAffinity: {{ include "skiff.embedded" "The serverAffinity of every cluster." }}
                defaultAgentAffinity: {{ include "skiff.embedded" "The agentAffinity of every cluster." }}
                securityContext: {{ include "skiff.embedded" "The securityContext of every cluster." }}
                runtimeClassName: {type: string, description: The runtimeClassName of every cluster.}
                hostUsers: {type: boolean, description: The hostUsers of every cluster.}
                sync:
                  {{- include "skiff.sync" . | nindent 18 }}
            status:
              type: object
              properties:
                observedGeneration: {type: integer, format: int64}
                conditions:
                  {{- include "skiff.conditions" . | nindent 18 }}
