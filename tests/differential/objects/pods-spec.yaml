apiVersion: v1
kind: Pod
metadata:
  name: names
  annotations: {controller.kubernetes.io/pod-deletion-cost: "5"}
spec:
  activeDeadlineSeconds: 60
  automountServiceAccountToken: false
  enableServiceLinks: false
  serviceAccountName: default
  schedulerName: other
  hostname: a
  subdomain: b
  setHostnameAsFQDN: true
  dnsPolicy: None
  dnsConfig:
    nameservers: [192.0.2.1, "2001:db8::1"]
    searches: [example.com, _a.example.com.]
    options: [{name: ndots, value: "2"}]
  hostAliases: [{ip: 192.0.2.2, hostnames: [a.example.com]}]
  imagePullSecrets: [{name: a}]
  nodeSelector: {disk: ssd}
  readinessGates: [{conditionType: example.com/ready}]
  schedulingGates: [{name: example.com/gate}]
  tolerations: [{key: a, operator: Exists, effect: NoExecute, tolerationSeconds: 5}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: a, operator: In, values: [b]}]}]
  containers: [{name: a, image: "a:1"}]
---
apiVersion: v1
kind: Pod
metadata: {name: linux}
spec:
  os: {name: linux}
  hostUsers: false
  hostnameOverride: a.example.com
  shareProcessNamespace: true
  securityContext:
    runAsUser: 1
    runAsGroup: 2
    runAsNonRoot: true
    fsGroup: 3
    fsGroupChangePolicy: OnRootMismatch
    supplementalGroups: [4]
    supplementalGroupsPolicy: Strict
    seLinuxChangePolicy: Recursive
    seLinuxOptions: {user: a, role: b, type: c, level: s0}
    seccompProfile: {type: Localhost, localhostProfile: a.json}
    appArmorProfile: {type: RuntimeDefault}
    sysctls: [{name: net.core.somaxconn, value: "1"}, {name: kernel/shmmax, value: "1"}]
  containers:
  - name: a
    image: a:1
    securityContext:
      runAsUser: 1
      runAsGroup: 2
      privileged: false
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      procMount: Unmasked
      capabilities: {add: [NET_ADMIN], drop: [ALL]}
      seccompProfile: {type: RuntimeDefault}
      appArmorProfile: {type: Localhost, localhostProfile: a}
---
apiVersion: v1
kind: Pod
metadata: {name: windows}
spec:
  os: {name: windows}
  hostNetwork: true
  securityContext:
    windowsOptions: {hostProcess: true, runAsUserName: 'NT AUTHORITY\SYSTEM', gmsaCredentialSpecName: a, gmsaCredentialSpec: b}
  containers:
  - {name: a, image: "a:1", securityContext: {windowsOptions: {hostProcess: true, runAsUserName: user}}}
---
apiVersion: v1
kind: Pod
metadata:
  name: host
  annotations:
    container.apparmor.security.beta.kubernetes.io/a: localhost/a
    container.seccomp.security.alpha.kubernetes.io/a: localhost/a.json
    seccomp.security.alpha.kubernetes.io/pod: runtime/default
spec:
  hostNetwork: true
  hostPID: true
  hostIPC: true
  dnsPolicy: ClusterFirstWithHostNet
  serviceAccount: default
  securityContext: {seccompProfile: {type: RuntimeDefault}}
  containers: [{name: a, image: "a:1", ports: [{containerPort: 80, hostPort: 80}, {containerPort: 81}]}]
---
apiVersion: v1
kind: PodTemplate
metadata: {name: template}
template:
  metadata:
    labels: {app: a}
    annotations:
      container.apparmor.security.beta.kubernetes.io/a: unconfined
      scheduler.alpha.kubernetes.io/critical-pod: ""
  spec:
    hostNetwork: true
    nodeName: a
    serviceAccount: a
    priorityClassName: a
    priority: 5
    preemptionPolicy: Never
    runtimeClassName: a
    terminationGracePeriodSeconds: 5
    overhead: {cpu: 10m, memory: 1Mi}
    resources: {limits: {cpu: "2"}}
    containers:
    - {name: a, image: a, ports: [{containerPort: 80}], resources: {limits: {cpu: "1"}}}
