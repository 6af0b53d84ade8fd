# The values that this chart reads, in any letter case. Every other one is ignored, and named in a warning.
#
#   name            a scalar, or a list of scalars
#   name: []        a list that goes into an object as it is, and that the API server validates
#   name: {}        the same for a map
#   name: any       anything
#   name: [{a, b}]  a list of sections
#   "*"             stands for names that the user chooses
#   $switch         the section may also be true or false, and is on when it is empty
#
# A section without "$switch" and outside "*" always exists in the templates, and its `enabled` defaults to false.
nameOverride:
fullnameOverride:
instanceLabelOverride:
commonLabels: {}
extraObjects: []
image: {registry, repository, tag, digest, pullPolicy}
global: {systemDefaultRegistry, checkNewVersion, sendAnonymousUsage, notAppendXForwardedFor}

deployment:
  {enabled, kind, replicas, revisionHistoryLimit, minReadySeconds, terminationGracePeriodSeconds, goMemLimitPercentage,
   annotations: {}, labels: {}, podAnnotations: {}, podLabels: {}, lifecycle: {},
   initContainers: [], additionalContainers: [], additionalVolumes: [], imagePullSecrets: [], hostAliases: [],
   dnsPolicy, dnsConfig: {}, runtimeClassName, shareProcessNamespace, hostUsers,
   healthchecksHost, healthchecksPort, healthchecksScheme, readinessPath, livenessPath}
updateStrategy: {type, rollingUpdate: {maxUnavailable, maxSurge}}
podDisruptionBudget: {enabled, maxUnavailable, minAvailable}
autoscaling: {enabled, minReplicas, maxReplicas, metrics: [], behavior: {}}
readinessProbe: &probe {initialDelaySeconds, periodSeconds, timeoutSeconds, successThreshold, failureThreshold}
livenessProbe: *probe
startupProbe: {}
env: []
envFrom: []
resources: {}
nodeSelector: {}
affinity: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName:
hostNetwork:
securityContext: {}
podSecurityContext: {}
volumes: [{name, mountPath, type}]
additionalVolumeMounts: []
persistence:
  {enabled, name, path, subPath, existingClaim, size, accessMode, storageClass, volumeName, annotations: {}}
rbac: {enabled, aggregateTo: []}
serviceAccount: {name}
serviceAccountAnnotations: {}

ports:
  "*":
    port:
    protocol:
    containerPort:
    hostPort:
    hostIP:
    expose: {$switch, "*"}
    exposedPort:
    targetPort:
    nodePort:
    appProtocol:
    asDefault:
    reusePort:
    allowACMEByPass:
    http:
      redirections: {entryPoint: {to, scheme, permanent, priority}}
      tls: {enabled, options, certResolver, domains: [{main, sans}]}
      middlewares:
      maxHeaderBytes:
      sanitizePath:
      encodeQuerySemicolons:
      encodedCharacters:
        {allowEncodedSlash, allowEncodedBackSlash, allowEncodedNullCharacter, allowEncodedSemicolon,
         allowEncodedPercent, allowEncodedQuestionMark, allowEncodedHash}
    http3: {enabled, advertisedPort}
    forwardedHeaders: {trustedIPs, insecure, connection, notAppendXForwardedFor}
    proxyProtocol: {trustedIPs, insecure}
    transport:
      respondingTimeouts: {readTimeout, writeTimeout, idleTimeout}
      lifeCycle: {requestAcceptGraceTimeout, graceTimeOut}
      keepAliveMaxRequests:
      keepAliveMaxTime:
    observability: {accessLogs, metrics, tracing, traceVerbosity}
service:
  <<: &service
    {enabled, single, labels: {}, annotations: {}, annotationsTCP: {}, annotationsUDP: {}, spec: {},
     type, ipFamilyPolicy, ipFamilies: [], externalIPs: [], loadBalancerSourceRanges: [], loadBalancerClass}
  additionalServices: {"*": *service}
ingressClass: {enabled, name, isDefaultClass}
gatewayClass: {enabled, name, labels: {}}
gateway:
  enabled:
  name:
  namespace:
  annotations: {}
  infrastructure: {}
  listeners: {"*": {port, protocol, hostname, namespacePolicy: any, mode, certificateRefs: []}}
ingressRoute:
  "*": {enabled, annotations: {}, labels: {}, entryPoints: [], matchRule, services: [], middlewares: [], tls: {}}
tlsOptions:
  "*":
    {labels: {}, minVersion, maxVersion, cipherSuites: [], curvePreferences: [], alpnProtocols: [], sniStrict,
     disableSessionTickets, clientAuth: {$switch, secretNames: [], clientAuthType}}
tlsStore:
  "*":
    certificates: [{secretName}]
    defaultCertificate: {$switch, secretName}
    defaultGeneratedCert: {$switch, resolver, domain: {main, sans: []}}

additionalArguments: []
globalArguments: []
api: {dashboard, dashboardName, disableDashboardAd, insecure, debug, basePath}
core: {defaultRuleSyntax}
ocsp: {enabled, responderOverrides: {"*"}}
providers:
  precedence:
  kubernetesCRD:
    {enabled, namespaces, labelSelector, ingressClass, allowCrossNamespace, allowExternalNameServices,
     allowEmptyServices, crossProviderNamespaces, nativeLBByDefault, throttleDuration}
  kubernetesIngress:
    {enabled, namespaces, labelSelector, ingressClass, allowExternalNameServices, allowEmptyServices,
     crossProviderNamespaces, nativeLBByDefault, throttleDuration, strictPrefixMatching, disableIngressClassLookup,
     publishedService: {enabled, pathOverride}, ingressEndpoint: {hostname, ip}}
  kubernetesIngressNGINX:
    {enabled, controllerClass, ingressClass, ingressClassByName, watchIngressWithoutClass, watchNamespace,
     watchNamespaceSelector, publishService: {enabled, pathOverride}, publishStatusAddress, defaultBackendService,
     disableSvcExternalName, throttleDuration}
  kubernetesGateway:
    {enabled, namespaces, labelSelector, experimentalChannel, crossProviderNamespaces, nativeLBByDefault,
     statusAddress: {ip, hostname, service: {enabled, name, namespace}}}
  file: {enabled, watch, content: any}
certificatesResolvers:
  "*":
    tailscale: {$switch}
    acme:
      {email, storage, caServer, caCertificates, caServerName, caSystemCertPool, certificatesDuration, keyType,
       preferredChain, profile, eab: {kid, hmacEncoded},
       tlsChallenge: {$switch, delay},
       httpChallenge: {entryPoint, delay},
       dnsChallenge: {provider, resolvers, delayBeforeCheck, disablePropagationCheck,
                      propagation: {delayBeforeChecks, disableChecks, disableANSChecks, requireAllRNS}}}
experimental:
  abortOnPluginFailure:
  fastProxy: {enabled, debug}
  otlpLogs:
  plugins: {"*": {moduleName, version, hash, settings: {envs, mounts, useUnsafe}}}

log:
  level:
  format:
  filePath:
  noColor:
  otlp: &otlp
    enabled:
    serviceName:
    resourceAttributes: {"*"}
    http: &http {enabled, endpoint, headers: {"*"}, tls: {ca, cert, key, insecureSkipVerify}}
    grpc: &grpc {<<: *http, insecure}
accessLog:
  enabled:
  format:
  filePath:
  bufferingSize:
  timezone:
  addInternals:
  dualOutput:
  filters: {statusCodes, retryAttempts, minDuration}
  fields: {defaultMode, names: {"*"}, headers: {defaultMode, names: {"*"}}}
  otlp: *otlp
metrics:
  addInternals:
  prometheus:
    {entryPoint, addEntryPointsLabels, addRoutersLabels, addServicesLabels, buckets, manualRouting, headerLabels: {"*"},
     disableAPICheck,
     service: {enabled, labels: {}, annotations: {}},
     serviceMonitor: {enabled, namespace, namespaceSelector: {}, additionalLabels: {}, jobLabel, interval, scrapeTimeout,
                      honorLabels, honorTimestamps, relabelings: [], metricRelabelings: []}}
  otlp: {<<: *otlp, addEntryPointsLabels, addRoutersLabels, addServicesLabels, explicitBoundaries, pushInterval}
tracing:
  {addInternals, serviceName, sampleRate, resourceAttributes: {"*"}, capturedRequestHeaders, capturedResponseHeaders,
   safeQueryParams, otlp: {enabled, http: *http, grpc: *grpc}}

# Earlier spellings. templates/_values.tpl has moved what it knows of them by now.
logs: {$switch}
certResolvers: {$switch}
