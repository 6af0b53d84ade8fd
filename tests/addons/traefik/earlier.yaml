# Values as the chart's versions in earlier releases of K3s spell them, for Traefik on every host's own ports.
deployment: {kind: DaemonSet, dnsPolicy: ClusterFirstWithHostNet}
hostNetwork: true
securityContext: {capabilities: {add: [NET_BIND_SERVICE]}}
podSecurityContext: {runAsNonRoot: false, runAsUser: 0}
service: {type: NodePort}
ports:
  web: {port: 80, hostPort: 80, redirectTo: {port: websecure}}
  plain: {port: 81, redirections: {entryPoint: {to: websecure, scheme: https}}}
  websecure: {port: 443, tls: {enabled: false}, middlewares: [a@file, b@file]}
  traefik: {expose: true}
  metrics: null
logs:
  general: {level: ERROR}
  access: {enabled: true, filters: {statuscodes: "500"}, fields: {general: {defaultmode: drop}}}
certResolvers: {old: {storage: /data/acme.json, httpChallenge: {entryPoint: web}}}
globalArguments: ["--api.insecure"]
