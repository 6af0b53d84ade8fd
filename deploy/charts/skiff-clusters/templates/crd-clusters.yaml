apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: clusters.k3k.io
  annotations: {helm.sh/resource-policy: keep}
spec:
  group: k3k.io
  scope: Namespaced
  names: {kind: Cluster, listKind: ClusterList, plural: clusters, singular: cluster}
  versions:
    - name: v1beta1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {name: Mode, type: string, jsonPath: .spec.mode}
        - {name: Status, type: string, jsonPath: .status.phase}
        - {name: Policy, type: string, jsonPath: .status.policyName}
        - {name: Version, type: string, jsonPath: .status.version, priority: 1}
        - {name: Message, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].message', priority: 1}
      schema:
        openAPIV3Schema:
          type: object
          description: A Skiff cluster whose servers are pods of this one.
          x-kubernetes-validations:
            - rule: size(self.metadata.name) <= 40 && !self.metadata.name.contains('.')
              message: the name must have at most 40 characters, and no dot
          properties:
            apiVersion: {type: string}
            kind: {type: string}
            metadata: {type: object}
            spec:
              type: object
              default: {}
              x-kubernetes-validations:
                {{- range list "clusterCIDR" "serviceCIDR" "clusterDNS" "tokenSecretRef" "customCAs" }}
                - rule: has(self.{{ . }}) == has(oldSelf.{{ . }})
                  message: {{ . }} is immutable
                {{- end }}
              properties:
                version:
                  type: string
                  description: >-
                    The release of Skiff, and so the tag of its image. By default the controller's at the time of
                    creation, which is also taken, with a warning, for a release of K3s.
                mode:
                  type: string
                  description: >-
                    shared runs the cluster's pods in this namespace; virtual gives it nodes of its own, which are
                    privileged pods. hcp is refused.
                  enum: [shared, virtual, hcp]
                  default: shared
                  {{ include "skiff.immutable" "mode" }}
                servers: {type: integer, format: int32, default: 1, minimum: 1, maximum: 7, description: The number of servers.}
                agents:
                  type: integer
                  format: int32
                  default: 0
                  minimum: 0
                  maximum: 100
                  description: The number of agents of virtual mode, where the servers are nodes too.
                clusterCIDR:
                  type: string
                  maxLength: 100
                  description: The pod CIDR of virtual mode; 10.52.0.0/16 by default.
                  {{ include "skiff.immutable" "clusterCIDR" }}
                serviceCIDR:
                  type: string
                  maxLength: 100
                  description: The Service CIDR; by default the host's in shared mode, and 10.53.0.0/16 in virtual mode.
                  {{ include "skiff.immutable" "serviceCIDR" }}
                clusterDNS:
                  type: string
                  maxLength: 100
                  description: The DNS address of virtual mode; by default address 10 of the Service CIDR.
                  {{ include "skiff.immutable" "clusterDNS" }}
                persistence:
                  type: object
                  description: Where the servers keep their data.
                  default: {}
                  {{ include "skiff.immutable" "persistence" }}
                  properties:
                    type:
                      type: string
                      description: dynamic gives each server a claim; an ephemeral one's data ends with its pod.
                      enum: [dynamic, ephemeral]
                      default: dynamic
                    storageClassName: {type: string, maxLength: 253}
                    storageRequestSize: {x-kubernetes-int-or-string: true, default: 2G}
                expose:
                  type: object
                  description: How the API server is reached from outside the host. By default it is not.
                  x-kubernetes-validations:
                    - rule: "(has(self.ingress) ? 1 : 0) + (has(self.loadBalancer) ? 1 : 0) + (has(self.nodePort) ? 1 : 0) <= 1"
                      message: only one of ingress, loadBalancer and nodePort may be set
                  properties:
                    annotations: {{ include "skiff.strings" "Annotations of the Service." }}
                    ingress:
                      type: object
                      description: TLS passthrough for the DNS names in tlsSANs.
                      properties:
                        annotations: {{ include "skiff.strings" "Annotations of the Ingress." }}
                        ingressClassName: {type: string}
                    {{- range list "loadBalancer" "nodePort" }}
                    {{ . }}:
                      type: object
                      properties:
                        serverPort: {type: integer, format: int32, description: The port of the API server.}
                        etcdPort: {type: integer, format: int32, description: Refused; the datastore is never exposed.}
                    {{- end }}
                tokenSecretRef:
                  type: object
                  description: A Secret of this namespace with the key token; by default k3k-NAME-token is generated.
                  {{ include "skiff.immutable" "tokenSecretRef" }}
                  properties:
                    name: {type: string, maxLength: 253}
                    namespace: {type: string, maxLength: 63}
                tlsSANs: {type: array, maxItems: 100, items: {type: string}, description: More SANs of the API server.}
                serverArgs: {type: array, items: {type: string}, description: More flags of skiff server.}
                agentArgs: {type: array, items: {type: string}, description: More flags of skiff agent.}
                serverEnvs: {type: array, items: {{ include "skiff.embedded" "An EnvVar of the servers." }}}
                agentEnvs: {type: array, items: {{ include "skiff.embedded" "An EnvVar of the agents or the virtual kubelet." }}}
                serverResources: {{ include "skiff.embedded" "The ResourceRequirements of each server." }}
                workerResources: {{ include "skiff.embedded" "The ResourceRequirements of each agent, or of the virtual kubelet." }}
                serverLimit: {{ include "skiff.embedded" "The limits of each server, without serverResources." }}
                workerLimit: {{ include "skiff.embedded" "The limits of each agent or the virtual kubelet, without workerResources." }}
                serverAffinity: {{ include "skiff.embedded" "The Affinity of the servers." }}
                agentAffinity: {{ include "skiff.embedded" "The Affinity of the agents or the virtual kubelet." }}
                podSecurityContext: {{ include "skiff.embedded" "That of the servers, agents and virtual kubelet." }}
                securityContext: {{ include "skiff.embedded" "That of their containers." }}
                nodeSelector: {{ include "skiff.strings" "The host's nodes for all pods of the cluster." }}
                priorityClass: {type: string, description: The host's PriorityClass for all pods of the cluster.}
                runtimeClassName: {type: string, description: The host's RuntimeClass for all pods of the cluster.}
                hostUsers: {type: boolean, description: False gives each pod of the cluster a user namespace.}
                mirrorHostNodes: {type: boolean, description: The Nodes of shared mode get all labels of the host's.}
                sync:
                  {{- include "skiff.sync" . | nindent 18 }}
                addons:
                  type: array
                  description: Secrets of this namespace whose keys are manifests for the cluster.
                  items:
                    type: object
                    required: [secretRef]
                    properties:
                      secretRef: {type: string}
                      secretNamespace: {type: string}
                customCAs:
                  type: object
                  description: Secrets with tls.crt and tls.key, read once, in place of generated CAs.
                  {{ include "skiff.immutable" "customCAs" }}
                  properties:
                    enabled: {type: boolean, default: true}
                    sources:
                      type: object
                      properties:
                        {{- range list "serverCA" "clientCA" "requestHeaderCA" "etcdServerCA" "etcdPeerCA" "serviceAccountToken" }}
                        {{ . }}: {type: object, required: [secretName], properties: {secretName: {type: string, maxLength: 253}}}
                        {{- end }}
                secretMounts:
                  type: array
                  description: Secrets to mount. A path in /etc/rancher/k3s or /var/lib/rancher/k3s becomes Skiff's.
                  items:
                    type: object
                    properties:
                      name: {type: string, description: The name of the volume.}
                      secretName: {type: string}
                      mountPath: {type: string}
                      subPath: {type: string}
                      role: {type: string, enum: [server, agent, all], description: Who gets it; server by default.}
                      items: {type: array, items: {{ include "skiff.embedded" "A KeyToPath." }}}
                      defaultMode: {type: integer, format: int32}
                      optional: {type: boolean}
            status:
              type: object
              default: {}
              properties:
                phase: {type: string, default: Unknown, enum: [Pending, Provisioning, Ready, Failed, Terminating, Unknown]}
                conditions:
                  {{- include "skiff.conditions" . | nindent 18 }}
                version: {type: string, description: The tag of the image of the servers and agents.}
                hostVersion: {type: string, description: The host's version at the time of creation.}
                clusterCIDR: {type: string}
                serviceCIDR: {type: string}
                clusterDNS: {type: string}
                tlsSANs: {type: array, items: {type: string}}
                policyName: {type: string, description: The VirtualClusterPolicy of the namespace.}
