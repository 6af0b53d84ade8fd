# Each scene is a list of objects that are created together. In the first, all take effect: the pod runs, with the
# claim, behind the Service and the policy. SLOT becomes two digits, which keep the scenes of a batch apart.
- - apiVersion: v1
    kind: Secret
    metadata: {name: a}
    stringData: {b: c}
  - apiVersion: v1
    kind: ConfigMap
    metadata: {name: a}
    data: {b: c}
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: a}
    spec: {accessModes: [ReadWriteOnce], storageClassName: local-path, resources: {requests: {storage: 1Mi}}}
  - apiVersion: networking.k8s.io/v1
    kind: NetworkPolicy
    metadata: {name: a}
    spec:
      podSelector: &selector
        matchLabels: {app: aSLOT}
        matchExpressions: [{key: k, operator: NotIn, values: [v]}]
      policyTypes: [Ingress, Egress]
      ingress:
      - from: &peers
        - {podSelector: *selector}
        - {namespaceSelector: *selector}
        - ipBlock: {cidr: 10.0.0.0/8, except: [10.99.0.1/32]}
        - ipBlock: {cidr: 10.99.0.1/32}
        ports: &ports [{port: 80, protocol: TCP}, {port: http}]
      egress: [{to: *peers, ports: *ports}]
  - apiVersion: v1
    kind: Service
    metadata: {name: a}
    spec:
      type: LoadBalancer
      allocateLoadBalancerNodePorts: false
      selector: {app: aSLOT}
      ports: [{name: http, port: 1SLOT, targetPort: http, appProtocol: http}]
      externalIPs: [10.99.0.2]
      loadBalancerSourceRanges: [10.99.0.1/32]
  - apiVersion: discovery.k8s.io/v1
    kind: EndpointSlice
    metadata: {name: a, labels: {kubernetes.io/service-name: a}}
    addressType: IPv4
    ports: [{name: http, port: 80, appProtocol: http}]
    endpoints:
    - addresses: [10.99.0.3]
      hostname: a
      nodeName: n1
      zone: a
      hints: {forZones: [{name: a}], forNodes: [{name: n1}]}
      deprecatedTopology: {a: b}
      targetRef: {apiVersion: v1, kind: Pod, namespace: a, name: a, uid: a, resourceVersion: "1", fieldPath: a}
  - apiVersion: v1
    kind: Pod
    metadata: {name: a, labels: {app: aSLOT}}
    spec:
      hostname: a
      subdomain: a
      serviceAccountName: default
      hostAliases: [{ip: 10.99.0.4, hostnames: [a]}]
      dnsConfig: {nameservers: [10.43.0.10], searches: [a.test], options: [{name: ndots, value: "2"}]}
      imagePullSecrets: [{name: a}]
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{key: a, value: b, effect: NoExecute}]
      securityContext: {supplementalGroups: [1], sysctls: [{name: net.ipv4.tcp_syncookies, value: "1"}]}
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: a, whenUnsatisfiable: ScheduleAnyway, labelSelector: *selector, matchLabelKeys: [a],
         nodeAffinityPolicy: Honor, nodeTaintsPolicy: Honor}
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - &nodes
              matchExpressions: [{key: k, operator: NotIn, values: [v]}]
              matchFields: [{key: metadata.name, operator: NotIn, values: [v]}]
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: *nodes}]
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - &pods
            topologyKey: kubernetes.io/hostname
            labelSelector: *selector
            namespaceSelector: *selector
            namespaces: [default]
            matchLabelKeys: [a]
            mismatchLabelKeys: [b]
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: *pods}]
      volumes:
      - {name: empty, emptyDir: {}}
      - {name: claim, persistentVolumeClaim: {claimName: a}}
      - {name: secret, secret: {secretName: a, items: [{key: b, path: s}]}}
      - {name: config, configMap: &config {name: a, items: [{key: b, path: c}]}}
      - {name: downward, downwardAPI: &downward {items: [{path: d, fieldRef: {fieldPath: metadata.annotations}}]}}
      - name: projected
        projected:
          sources:
          - secret: {name: a, items: [{key: b, path: s}]}
          - configMap: *config
          - downwardAPI: *downward
          - serviceAccountToken: {path: t, audience: a}
      containers:
      # Its copies find the port taken. If they restarted, or ran probes often, the server would never be quiet.
      - command: [sh, -c, "trap 'exit 0' TERM; httpd -p 8080 -h /www; sleep 1000000 & wait"]
        args: [$(A)]
        workingDir: /www
        terminationMessagePath: /message
        ports: [{name: http, containerPort: 8080}, {containerPort: 81, hostPort: 81}]
        resources: {limits: {memory: 64Mi}, requests: {memory: 1Mi}}
        securityContext: {capabilities: {add: [CHOWN], drop: [MKNOD]}}
        envFrom: [{prefix: S, secretRef: {name: a}}, {prefix: C, configMapRef: {name: a}}]
        env:
        - {name: A, value: a}
        - {name: B, value: $(A)}
        - {name: C, valueFrom: {secretKeyRef: {name: a, key: b}}}
        - {name: D, valueFrom: {configMapKeyRef: {name: a, key: b}}}
        - {name: E, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['a']"}}}
        - {name: F, value: a}
        volumeMounts:
        - {name: empty, mountPath: /v/sub, subPath: a}
        - {name: empty, mountPath: /v/expr, subPathExpr: $(F)}
        - {name: claim, mountPath: /v/claim}
        - {name: secret, mountPath: /v/secret}
        - {name: config, mountPath: /v/config}
        - {name: downward, mountPath: /v/downward}
        - {name: projected, mountPath: /v/projected}
        readinessProbe: {httpGet: {port: http, path: /, httpHeaders: [{name: a, value: b}]}, timeoutSeconds: 30}
        livenessProbe: {exec: {command: ["true"]}, timeoutSeconds: 30, periodSeconds: 3600}
        lifecycle: {postStart: {exec: {command: ["true"]}}}
- - apiVersion: v1
    kind: Pod
    metadata: {name: a}
    spec:
      readinessGates: [{conditionType: a}]
      initContainers: [{name: init, command: ["true"], args: [a], env: [{name: A, value: a}]}]
- - apiVersion: v1
    kind: Pod
    metadata: {name: a}
    spec:
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [*pods]
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: *pods}]
- - apiVersion: v1
    kind: Pod
    metadata: {name: a}
    spec:
      nodeName: n1
      containers: [{securityContext: {seLinuxOptions: {user: a, role: a, type: a, level: s0}}}]
      volumes:
      - {name: a, flexVolume: {driver: a, fsType: a}}
      - {name: b, iscsi: {targetPortal: a, iqn: "iqn.2001-04.test.lab:a", lun: 0, fsType: a}}
      - {name: c, rbd: {monitors: [a], image: a, fsType: a}}
      - {name: d, storageos: {volumeName: a, fsType: a}}
      - name: e
        scaleIO: {gateway: a, system: a, volumeName: a, secretRef: {name: a}, fsType: a, protectionDomain: a, storagePool: a}
- - apiVersion: v1
    kind: Secret
    metadata: {name: a}
    stringData: {b: "c: d", username: a, password: b, .dockerconfigjson: "{}"}
  - apiVersion: v1
    kind: ConfigMap
    metadata: {name: a}
  - apiVersion: helm.cattle.io/v1
    kind: HelmChart
    metadata: {name: a}
    spec:
      chart: a
      repo: https://charts.lab.test/a
      version: 1.0.0-a
      repoCA: a
      repoCAConfigMap: {name: a}
      authSecret: {name: a}
      dockerRegistrySecret: {name: a}
      set: {a: b}
      values: {list: [a], map: {a: b}}
      valuesContent: "a: b"
      valuesSecrets: [{name: a, keys: [b]}]
      helmVersion: v3
      timeout: 5m
      driver: secret
      failurePolicy: retry
      serverSide: auto
      jobImage: images.lab.test/helm
      podSecurityContext: {supplementalGroups: [1]}
      securityContext: {capabilities: {drop: [ALL]}}
- - apiVersion: helm.cattle.io/v1
    kind: HelmChart
    metadata: {name: a}
    spec: {chartContent: aaaa, targetNamespace: a, jobImage: images.lab.test/helm}
