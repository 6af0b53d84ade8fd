apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: rules
spec:
  ingressClassName: web
  tls:
  - hosts: [www.example.com, "*.example.com"]
    secretName: certificate
  rules:
  - host: www.example.com
    http:
      paths:
      - path: /api
        pathType: Prefix
        backend:
          service: {name: api, port: {number: 80}}
      - path: /index.html
        pathType: Exact
        backend:
          service: {name: web, port: {name: http}}
  - host: "*.example.com"
    http:
      paths:
      - path: /static/.*
        pathType: ImplementationSpecific
        backend:
          resource: {apiGroup: example.com, kind: Bucket, name: static}
status:
  loadBalancer:
    ingress:
    - ip: 192.0.2.7
      ports:
      - {port: 443, protocol: TCP, error: example.com/Failed}
    - hostname: balancer.example.com
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: default-backend
  annotations: {kubernetes.io/ingress.class: web}
spec:
  defaultBackend:
    service: {name: web, port: {number: 80}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: namespaced-parameters
spec:
  controller: example.com/ingress
  parameters: {apiGroup: example.com, kind: Settings, name: web, scope: Namespace, namespace: default}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: cluster-parameters
spec:
  controller: example.com/ingress
  parameters: {kind: Settings, name: web}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ingress
spec:
  podSelector:
    matchLabels: {app: db}
  policyTypes: [Ingress, Egress]
  ingress:
  - ports:
    - {port: 5432, endPort: 5440, protocol: TCP}
    - {port: metrics}
    from:
    - podSelector:
        matchExpressions:
        - {key: app, operator: In, values: [web]}
      namespaceSelector:
        matchLabels: {team: a}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: egress
spec:
  egress:
  - ports:
    - {protocol: UDP}
    to:
    - ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}
    - ipBlock: {cidr: "2001:db8::/32"}
---
apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata:
  name: "2001:db8::77"
  annotations: {differential/keep-name: "true"}
spec:
  parentRef: {group: gateway.networking.k8s.io, resource: gateways, namespace: default, name: web}
---
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata:
  name: service-cidr
spec:
  cidrs: [198.51.100.0/24, "2001:db8:1::/112"]
status:
  # Not ready, or the real server would allocate ClusterIPs from it.
  conditions:
  - {type: Ready, status: "False", reason: Terminating, message: unused, lastTransitionTime: "2026-01-01T00:00:00Z"}
