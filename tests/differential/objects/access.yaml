apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  generateName: role-
  labels: {app.kubernetes.io/name: web}
  annotations: {example.com/note: text}
  finalizers: [example.com/hold]
  ownerReferences:
  - {apiVersion: v1, kind: ConfigMap, name: owner, uid: owner-1, controller: true, blockOwnerDeletion: true}
rules:
- {apiGroups: [apps], resources: [deployments], resourceNames: [web], verbs: [get, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
rules:
- {nonResourceURLs: [/healthz], verbs: [get]}
- {apiGroups: [""], resources: [nodes], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
aggregationRule:
  clusterRoleSelectors:
  - matchLabels: {aggregate: "true"}
    matchExpressions: [{key: tier, operator: In, values: [a]}, {key: old, operator: DoesNotExist}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
roleRef: {kind: Role, name: reader}
subjects:
- {kind: ServiceAccount, name: default}
- {kind: User, name: jane}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects:
- {kind: ServiceAccount, name: default, namespace: other}
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: staff}
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
spec:
  request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlISU1IRUNBUUF3RHpFTk1Bc0dBMVVFQXd3RWFtRnVaVEJaTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSApBMElBQkZLalF6RmdKMVhJSCs4NnU0Q3hrbVBJRCtVNjRMUFVydXB3eERaS0F1UE4yNUN2OG82dFM4Vi9JdTRDCjA4UHZuTHFyaHhpdmlzeFJ0S091d2VNVktsV2dBREFLQmdncWhrak9QUVFEQWdOSEFEQkVBaUFOeWRRczNRUGYKWHhITHNIS3V4WWM0T3R4RkpPNmhXU0IyL1NHb2lBTmJld0lnT01OR0VmOWdHa3ZuZDNXMEVvb1l4alV1TFAxZwpMYi9WQ3Yxd2NvcUZKRzg9Ci0tLS0tRU5EIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQo=
  signerName: example.com/signer
  usages: [client auth, digital signature]
  expirationSeconds: 3600
# An approval; the status subresource refuses it.
status:
  conditions: [{type: Approved, status: "True", reason: Checked, lastUpdateTime: "2020-01-01T00:00:00Z"}]
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
spec:
  request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlISU1IRUNBUUF3RHpFTk1Bc0dBMVVFQXd3RWFtRnVaVEJaTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSApBMElBQkZLalF6RmdKMVhJSCs4NnU0Q3hrbVBJRCtVNjRMUFVydXB3eERaS0F1UE4yNUN2OG82dFM4Vi9JdTRDCjA4UHZuTHFyaHhpdmlzeFJ0S091d2VNVktsV2dBREFLQmdncWhrak9QUVFEQWdOSEFEQkVBaUFOeWRRczNRUGYKWHhITHNIS3V4WWM0T3R4RkpPNmhXU0IyL1NHb2lBTmJld0lnT01OR0VmOWdHa3ZuZDNXMEVvb1l4alV1TFAxZwpMYi9WQ3Yxd2NvcUZKRzg9Ci0tLS0tRU5EIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQo=
  signerName: kubernetes.io/kube-apiserver-client
  usages: [client auth]
status:
  certificate: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJHVENCdndJVVcwaUhlUFZmY0hvb0orb0xiczB2SVlBNFY5UXdDZ1lJS29aSXpqMEVBd0l3RHpFTk1Bc0cKQTFVRUF3d0VhbUZ1WlRBZUZ3MHlOakV5TWpZd09ETXhNVE5hRncweU5qRXlNamN3T0RNeE1UTmFNQTh4RFRBTApCZ05WQkFNTUJHcGhibVV3V1RBVEJnY3Foa2pPUFFJQkJnZ3Foa2pPUFFNQkJ3TkNBQVJTbzBNeFlDZFZ5Qi92Ck9ydUFzWkpqeUEvbE91Q3oxSzdxY01RMlNnTGp6ZHVRci9LT3JVdkZmeUx1QXRQRDc1eTZxNGNZcjRyTVViU2oKcnNIakZTcFZNQW9HQ0NxR1NNNDlCQU1DQTBrQU1FWUNJUUNXODNlYTJwVmZYdGljWXk0eEp1c3dYb1hYcnkwbwpNVXJrVzJnRGRDd1pnZ0loQU9zTmxuTU40aFJhSVhYTGFiZGFDQU04UzR3RTA4NHU5ci9DVitDRklyTmoKLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
  conditions: [{type: Audited, status: Unknown}]
