# The defaults. known-values.yaml lists every value; the HelmChart sets the image.
image: {pullPolicy: IfNotPresent}
global: {checkNewVersion: false, sendAnonymousUsage: false}
deployment: {enabled: true, kind: Deployment, replicas: 1, terminationGracePeriodSeconds: 60, goMemLimitPercentage: 0.9}
readinessProbe: {periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 3}
livenessProbe: {initialDelaySeconds: 10, periodSeconds: 10, timeoutSeconds: 2, failureThreshold: 3}
priorityClassName: system-cluster-critical
tolerations:
  - {key: CriticalAddonsOnly, operator: Exists}
  - {key: node-role.kubernetes.io/control-plane, operator: Exists, effect: NoSchedule}
podSecurityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
persistence: {name: data, path: /data, size: 128Mi, accessMode: ReadWriteOnce}
rbac: {enabled: true}

ports:
  web: {port: 8000, exposedPort: 80, expose: {default: true}}
  websecure: {port: 8443, exposedPort: 443, expose: {default: true}, http: {tls: {enabled: true}}}
  traefik: {port: 8080}
  metrics: {port: 9100}
service: {enabled: true, type: LoadBalancer, ipFamilyPolicy: PreferDualStack}
ingressClass: {enabled: true}
gatewayClass: {enabled: true, name: traefik}
gateway: {enabled: true, name: traefik-gateway, listeners: {web: {port: 8000, protocol: HTTP}}}

providers:
  kubernetesCRD: {enabled: true, allowEmptyServices: true}
  kubernetesIngress: {enabled: true, allowEmptyServices: true, publishedService: {enabled: true}}
  kubernetesGateway: {statusAddress: {service: {enabled: true}}}
  file: {watch: true}
api: {dashboard: true}
log: {level: INFO}
metrics: {prometheus: {entryPoint: metrics}}
ingressRoute:
  dashboard:
    entryPoints: [traefik]
    matchRule: PathPrefix(`/api`) || PathPrefix(`/dashboard`)
    services: [{kind: TraefikService, name: api@internal}]
  healthcheck:
    entryPoints: [traefik]
    matchRule: PathPrefix(`/ping`)
    services: [{kind: TraefikService, name: ping@internal}]
