apiVersion: v1
kind: ConfigMap
metadata:
  name: config-map
data: {app.conf: "a = 1"}
binaryData: {logo.png: eA==}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: immutable
immutable: true
data: {a: b}
binaryData: {c: eA==}
---
apiVersion: v1
kind: Secret
metadata:
  name: opaque
immutable: true
data: {a: eA==}
stringData: {b: text}
---
apiVersion: v1
kind: Secret
metadata:
  name: docker
type: kubernetes.io/dockerconfigjson
data: {.dockerconfigjson: e30=}
---
apiVersion: v1
kind: Secret
metadata:
  name: legacy-docker
type: kubernetes.io/dockercfg
stringData: {.dockercfg: "{}"}
---
apiVersion: v1
kind: Secret
metadata:
  name: basic-auth
type: kubernetes.io/basic-auth
stringData: {username: user}
---
apiVersion: v1
kind: Secret
metadata:
  name: ssh
type: kubernetes.io/ssh-auth
stringData: {ssh-privatekey: key}
---
apiVersion: v1
kind: Secret
metadata:
  name: tls
type: kubernetes.io/tls
stringData: {tls.crt: certificate, tls.key: key}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: service-account
  annotations: {kubernetes.io/enforce-mountable-secrets: "true"}
automountServiceAccountToken: false
secrets:
- {name: token, namespace: other, kind: Secret}
imagePullSecrets:
- {name: registry}
---
apiVersion: v1
kind: LimitRange
metadata:
  name: containers
spec:
  limits:
  - type: Container
    min: {cpu: 100m}
    max: {cpu: "2", example.com/dongle: "2"}
    default: {cpu: "1", hugepages-2Mi: 2Mi}
    defaultRequest: {cpu: 500m, hugepages-2Mi: 2Mi}
    maxLimitRequestRatio: {cpu: "4"}
---
apiVersion: v1
kind: LimitRange
metadata:
  name: others
spec:
  limits:
  - type: Pod
    min: {memory: 1Mi}
    max: {memory: 1Gi}
  - type: PersistentVolumeClaim
    max: {storage: 10Gi}
  - type: example.com/image
    default: {storage: 1Gi}
---
apiVersion: v1
kind: ResourceQuota
metadata:
  name: resources
spec:
  hard: {requests.cpu: "1", limits.cpu: "2", count/jobs.batch: "5", services: "3", requests.hugepages-2Mi: 4Mi}
status:
  hard: {requests.cpu: "1", services: "3"}
  used: {requests.cpu: 500m, services: "1"}
---
apiVersion: v1
kind: ResourceQuota
metadata:
  name: scopes
spec:
  hard: {pods: "10", memory: 1Gi}
  scopes: [NotBestEffort, Terminating]
  scopeSelector:
    matchExpressions:
    - {scopeName: PriorityClass, operator: In, values: [high]}
    - {scopeName: CrossNamespacePodAffinity, operator: Exists}
