# Every control of the Pod Security Standards, by level and version; modes, labels and exemptions.
plugins:
- name: PodSecurity
  configuration:
    apiVersion: pod-security.admission.config.k8s.io/v1
    kind: PodSecurityConfiguration
    defaults: {enforce: baseline, enforce-version: v1.34}
    exemptions: {usernames: [root], namespaces: [free], runtimeClasses: [sandbox]}
disable: ServiceAccount
pods:
- &plain {metadata: {name: p}, spec: {containers: [{name: c, image: i}]}}
- &host {metadata: {name: p}, spec: {hostPID: true, containers: [{name: c, image: i}]}}
- &confined {allowPrivilegeEscalation: false, capabilities: {drop: [ALL], add: [NET_BIND_SERVICE]}}
- &worst
  metadata:
    name: p
    annotations: {container.apparmor.security.beta.kubernetes.io/a: unconfined, seccomp.security.alpha.kubernetes.io/pod: unconfined}
  spec:
    hostNetwork: true
    hostPID: true
    hostIPC: true
    securityContext:
      runAsUser: 0
      runAsNonRoot: false
      appArmorProfile: {type: Unconfined}
      seccompProfile: {type: Unconfined}
      seLinuxOptions: {type: container_engine_t, user: u}
      sysctls: [{name: kernel.shm_mni, value: "1"}, {name: vm.swappiness, value: "1"}]
    volumes: [{name: root, hostPath: {path: /}}, {name: share, nfs: {server: s, path: /}}, {name: tmp, emptyDir: {}}]
    initContainers:
    - name: z
      image: i
      securityContext: {privileged: true, capabilities: {add: [SYS_ADMIN, CHOWN]}, seLinuxOptions: {type: spc_t, role: r}}
      restartPolicy: Always
      startupProbe: {tcpSocket: {host: one.example, port: 1}}
    containers:
    - name: a
      image: i
      ports: [{containerPort: 80, hostPort: 80}, {containerPort: 443, hostPort: 443}]
      securityContext: {runAsUser: 0, capabilities: {add: [NET_RAW]}, seccompProfile: {type: Unconfined}, appArmorProfile: {type: Unconfined}}
      lifecycle: {preStop: {httpGet: {host: two.example, port: 1}}}
- &sysctls
  metadata: {name: p}
  spec:
    containers: [{name: c, image: i}]
    securityContext:
      sysctls:
      - {name: net.ipv4.tcp_syncookies, value: "1"}
      - {name: net.ipv4.ip_local_reserved_ports, value: "1"}
      - {name: net.ipv4.tcp_fin_timeout, value: "1"}
      - {name: net.ipv4.tcp_rmem, value: "1"}
- &windows {metadata: {name: p}, spec: {os: {name: windows}, containers: [{name: c, image: i}]}}
requests:
- &try POST /api/v1/namespaces/default/pods?dryRun=All
- &label PATCH merge-patch+json /api/v1/namespaces/default
steps:
# The default of the configuration.
- {do: *try, body: *plain}
- {do: *try, body: *worst}
- {do: *try, body: *sysctls}
- do: *try
  body: {metadata: {name: p}, spec: {hostUsers: false, containers: [{name: c, image: i, securityContext: {procMount: Unmasked}}]}}
- do: *try
  body: {metadata: {name: p}, spec: {hostNetwork: true, securityContext: {windowsOptions: {hostProcess: true}}, containers: [{name: c, image: i}]}}
# Validation comes first.
- {do: *try, body: {metadata: {name: p}, spec: {hostPID: true, containers: [{name: c}]}}}
# Older versions.
- {do: *label, body: {metadata: {labels: {pod-security.kubernetes.io/enforce-version: v1.31}}}}
- {do: *try, body: *worst}
- {do: *try, body: *sysctls}
- {do: *label, body: {metadata: {labels: {pod-security.kubernetes.io/enforce-version: v1.28}}}}
- {do: *try, body: *worst}
- {do: *try, body: *sysctls}
- {do: *label, body: {metadata: {labels: {pod-security.kubernetes.io/enforce-version: v1.18}}}}
- {do: *try, body: *worst}
- {do: *try, body: *sysctls}
# Restricted.
- {do: *label, body: {metadata: {labels: {pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/enforce-version: v1.7}}}}
- {do: *try, body: *worst}
- {do: *try, body: *plain}
- {do: *label, body: {metadata: {labels: {pod-security.kubernetes.io/enforce-version: v1.21}}}}
- {do: *try, body: *worst}
- {do: *try, body: *plain}
- {do: *label, body: {metadata: {labels: {pod-security.kubernetes.io/enforce-version: v1.24}}}}
- {do: *try, body: *windows}
- {do: *label, body: {metadata: {labels: {pod-security.kubernetes.io/enforce-version: latest}}}}
- {do: *try, body: *windows}
- {do: *try, body: *worst}
- {do: *try, body: *plain}
- do: *try
  body:
    metadata: {name: p}
    spec:
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers: [{name: c, image: i, securityContext: *confined}]
# A pod controller is warned of by the enforced level.
- do: POST /apis/batch/v1/namespaces/default/cronjobs?dryRun=All
  body: {metadata: {name: j}, spec: {schedule: "@daily", jobTemplate: {spec: {template: {spec: {restartPolicy: Never, hostIPC: true, containers: [{name: c, image: i}]}}}}}}
- {do: "POST /api/v1/namespaces/default/podtemplates?dryRun=All", body: {metadata: {name: t}, template: *plain}}
# Warnings.
- {do: *label, body: {metadata: {labels: {pod-security.kubernetes.io/enforce: privileged, pod-security.kubernetes.io/warn: baseline}}}}
- {do: POST /api/v1/namespaces/default/pods, body: *host}
- {do: POST /api/v1/namespaces/default/pods, body: {<<: *host, metadata: {name: q}}}
- {do: POST /api/v1/namespaces/default/pods, body: {<<: *plain, metadata: {name: r}}}
- {do: *label, body: {metadata: {labels: {pod-security.kubernetes.io/enforce: restricted}}}}
- {do: *label, body: {metadata: {labels: {pod-security.kubernetes.io/enforce: baseline}}}}
# Updates of a pod from before the policy.
- {do: PATCH merge-patch+json /api/v1/namespaces/default/pods/p, body: {metadata: {labels: {a: b}}, spec: {activeDeadlineSeconds: 9}}}
- {do: PATCH strategic-merge-patch+json /api/v1/namespaces/default/pods/p, body: {spec: {containers: [{name: c, image: other}]}}}
- do: PATCH merge-patch+json /api/v1/namespaces/default/pods/r/ephemeralcontainers
  body: {spec: {ephemeralContainers: [{name: debug, image: i, securityContext: {privileged: true}}]}}
# Invalid labels.
- {do: *label, body: {metadata: {labels: {pod-security.kubernetes.io/audit: strict, pod-security.kubernetes.io/warn-version: v1.01}}}}
- {do: POST /api/v1/namespaces, body: {metadata: {name: typo, labels: {pod-security.kubernetes.io/enforce: Baseline}}}}
# Exemptions.
- {do: POST /api/v1/namespaces, body: {metadata: {name: free, labels: {pod-security.kubernetes.io/enforce: restricted}}}}
- {do: POST /api/v1/namespaces/free/pods, body: *host}
- {do: POST /apis/node.k8s.io/v1/runtimeclasses, body: {metadata: {name: sandbox}, handler: h}}
- {do: *try, body: {metadata: {name: s}, spec: {runtimeClassName: sandbox, hostPID: true, containers: [{name: c, image: i}]}}}
- do: POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings
  body: {metadata: {name: b}, roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}, subjects: [{kind: User, name: root}]}
- {do: *try, as: root, body: {<<: *host, metadata: {name: s}}}
- {do: *try, body: {<<: *host, metadata: {name: s}}}
