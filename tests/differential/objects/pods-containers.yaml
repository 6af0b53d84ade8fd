apiVersion: v1
kind: Pod
metadata: {name: env, labels: {app: a}}
spec:
  volumes: [{name: files, emptyDir: {}}]
  containers:
  - name: a
    image: registry.example.com:5000/a/b:latest
    command: [sh]
    args: [-c, "true"]
    workingDir: /work
    env:
    - {name: PLAIN, value: a}
    - {name: NAME, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}}
    - {name: LABEL, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}
    - {name: CPU, valueFrom: {resourceFieldRef: {containerName: a, resource: limits.cpu, divisor: 1m}}}
    - {name: MEMORY, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1Mi}}}
    - {name: CONFIG, valueFrom: {configMapKeyRef: {name: a, key: b, optional: true}}}
    - {name: SECRET, valueFrom: {secretKeyRef: {name: a, key: b, optional: false}}}
    - {name: FILE, valueFrom: {fileKeyRef: {volumeName: files, path: a.env, key: A, optional: true}}}
    envFrom:
    - {prefix: A_, configMapRef: {name: a, optional: true}}
    - {secretRef: {name: a}}
---
apiVersion: v1
kind: Pod
metadata: {name: probes}
spec:
  terminationGracePeriodSeconds: 20
  containers:
  - name: a
    image: a:1
    imagePullPolicy: Never
    terminationMessagePath: /message
    terminationMessagePolicy: FallbackToLogsOnError
    stdin: true
    stdinOnce: true
    tty: true
    ports:
    - {name: http, containerPort: 80, hostPort: 8080, hostIP: 192.0.2.1, protocol: TCP}
    - {name: dns, containerPort: 53, protocol: UDP}
    livenessProbe:
      httpGet: {path: /live, port: http, host: example.com, scheme: HTTPS, httpHeaders: [{name: X-A, value: b}]}
      initialDelaySeconds: 1
      timeoutSeconds: 2
      periodSeconds: 3
      successThreshold: 1
      failureThreshold: 4
      terminationGracePeriodSeconds: 5
    readinessProbe: {tcpSocket: {port: 80, host: example.com}, successThreshold: 2}
    startupProbe: {grpc: {port: 81, service: a}}
    lifecycle:
      postStart: {exec: {command: ["true"]}}
      preStop: {sleep: {seconds: 5}}
---
apiVersion: v1
kind: Pod
metadata: {name: init}
spec:
  restartPolicy: OnFailure
  initContainers:
  - name: init
    image: a:1
    ports: [{containerPort: 80, hostPort: 80}]
    restartPolicy: Never
    restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]
    resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}]
  - name: sidecar
    image: a
    restartPolicy: Always
    readinessProbe: {exec: {command: ["true"]}}
    lifecycle:
      postStart: {httpGet: {port: 80}}
      preStop: {tcpSocket: {port: 80}}
  containers:
  - name: a
    image: a:1
    restartPolicy: OnFailure
    restartPolicyRules: [{action: Restart, exitCodes: {operator: NotIn, values: [0, 1]}}]
---
apiVersion: v1
kind: Pod
metadata: {name: mounts}
spec:
  volumes:
  - {name: scratch, emptyDir: {}}
  - {name: block, persistentVolumeClaim: {claimName: a}}
  containers:
  - name: a
    image: a:1
    securityContext: {privileged: true}
    volumeMounts:
    - {name: scratch, mountPath: /a, subPath: a, mountPropagation: Bidirectional}
    - {name: scratch, mountPath: /b, subPathExpr: $(A), readOnly: true, recursiveReadOnly: Enabled, mountPropagation: None}
    volumeDevices: [{name: block, devicePath: /dev/a}]
---
apiVersion: v1
kind: Pod
metadata: {name: resources}
spec:
  resourceClaims:
  - {name: gpu, resourceClaimName: a}
  - {name: nic, resourceClaimTemplateName: b}
  containers:
  - name: a
    image: a:1
    resizePolicy:
    - {resourceName: cpu, restartPolicy: NotRequired}
    - {resourceName: memory, restartPolicy: RestartContainer}
    resources:
      requests: {cpu: 100m, memory: 64Mi, ephemeral-storage: 1Gi, hugepages-2Mi: 4Mi, example.com/gpu: "1"}
      limits: {cpu: "1", memory: 64Mi, ephemeral-storage: 2Gi, hugepages-2Mi: 4Mi, example.com/gpu: "1"}
      claims: [{name: gpu}, {name: nic, request: a}]
---
apiVersion: v1
kind: Pod
metadata: {name: pod-level}
spec:
  resources:
    requests: {cpu: "1", memory: 1G}
    limits: {cpu: "2", memory: 1G}
  initContainers:
  - {name: sidecar, image: "a:1", restartPolicy: Always, resources: {requests: {cpu: 100m, memory: 100M}}}
  - {name: init, image: "a:1", resources: {limits: {cpu: 500m, memory: 64Mi}}}
  containers:
  - {name: a, image: "a:1", resources: {limits: {cpu: 200m, memory: 100M, hugepages-2Mi: 2Mi}}}
