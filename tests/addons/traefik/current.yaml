# Values as the recent versions of Traefik's chart spell them.
commonLabels: {team: edge}
image: {registry: mirror.test, tag: "3.7.1"}
global: {notAppendXForwardedFor: true}
deployment:
  replicas: 2
  podAnnotations: {owner: "{{ .Release.Name }}"}
  initContainers: [{name: prepare, image: images.test/busybox:1, command: [touch, /data/acme.json]}]
  additionalVolumes: [{name: logs, emptyDir: {}}]
additionalVolumeMounts: [{name: logs, mountPath: /logs}]
volumes: [{name: inner.ca, mountPath: /ca, type: secret}]
podDisruptionBudget: {enabled: true, maxUnavailable: 1}
resources: {limits: {memory: 200Mi}}
env: [{name: CF_DNS_API_TOKEN, valueFrom: {secretKeyRef: {name: dns, key: token}}}]
nodeSelector: {edge: "true"}
tolerations: [{operator: Exists}]
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector: {matchLabels: {app.kubernetes.io/name: '{{ template "traefik.name" . }}'}}
podSecurityContext: {fsGroup: 65532}
persistence: {enabled: true, size: 1Gi}
ports:
  web:
    http: {redirections: {entryPoint: {to: websecure, scheme: https, permanent: false}}}
    forwardedHeaders: {trustedIPs: [10.0.0.0/8, 192.168.0.0/16]}
  websecure:
    asDefault: true
    nodePort: 30043
    proxyProtocol: {trustedIPs: [10.0.0.0/8]}
    http3: {enabled: true}
    observability: {accessLogs: false}
    transport: {respondingTimeouts: {readTimeout: 0, idleTimeout: 10m}, lifeCycle: {graceTimeOut: 30s}}
    http:
      maxHeaderBytes: 2097152
      middlewares: [kube-system-headers@kubernetescrd]
      encodedCharacters: {allowEncodedSlash: true}
      tls: {certResolver: dns, domains: [{main: example.test, sans: ["*.example.test", b.test]}]}
  ssh: {port: 2222, exposedPort: 22, expose: {default: true, internal: true}}
service:
  annotations: {metallb.io/address-pool: edge}
  spec: {externalTrafficPolicy: Local}
  additionalServices: {internal: {spec: {type: ClusterIP}}}
providers:
  kubernetesCRD: {allowCrossNamespace: true, namespaces: [a, b]}
  kubernetesIngress: {allowExternalNameServices: true, allowEmptyServices: false}
  kubernetesIngressNGINX: {enabled: true, publishService: {enabled: true}}
  kubernetesGateway: {enabled: true}
  file: {enabled: true, content: {http: {middlewares: {zip: {compress: {}}}}}}
gateway: {listeners: {web: {namespacePolicy: {from: All}}}}
certificatesResolvers:
  dns: {acme: {email: a@example.test, storage: /data/acme.json, dnsChallenge: {provider: cloudflare, resolvers: ["192.0.2.1:53"]}}}
  alpn: {acme: {storage: /data/alpn.json, tlschallenge: {}}}
experimental: {plugins: {demo: {moduleName: example.test/demo, version: v1.0.0}}}
log: {level: DEBUG, format: json}
accessLog:
  enabled: true
  timezone: Europe/Paris
  filters: {statusCodes: "400-599"}
  fields: {headers: {names: {User-Agent: keep}}}
metrics:
  prometheus: {addRoutersLabels: true, buckets: "0.1,1", serviceMonitor: {enabled: true, interval: 30s}}
  otlp: {enabled: true, grpc: {enabled: true, endpoint: "collector.test:4317", insecure: true}}
tracing: {sampleRate: 0.5, otlp: {enabled: true, http: {enabled: true, endpoint: "http://collector.test:4318"}}}
ingressRoute:
  dashboard: {enabled: true, entryPoints: [websecure], matchRule: "Host(`traefik.example.test`)", middlewares: [{name: auth}]}
tlsOptions: {default: {minVersion: VersionTLS13, sniStrict: true}}
tlsStore: {default: {defaultCertificate: {secretName: wildcard}}}
additionalArguments: ["--serversTransport.insecureSkipVerify=true", "--log.level=WARN"]
extraObjects:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: "{{ .Release.Name }}-extra"}}
