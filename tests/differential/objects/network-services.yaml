apiVersion: v1
kind: Service
metadata:
  name: cluster-ip
spec:
  selector: {app: web}
  ports:
  - {name: http, port: 80, targetPort: web, protocol: TCP, appProtocol: kubernetes.io/h2c}
  - {name: dns, port: 53, targetPort: 5353, protocol: UDP}
  sessionAffinity: ClientIP
  sessionAffinityConfig:
    clientIP: {timeoutSeconds: 600}
  internalTrafficPolicy: Local
  trafficDistribution: PreferSameZone
  publishNotReadyAddresses: true
  ipFamilies: [IPv4]
  ipFamilyPolicy: PreferDualStack
---
apiVersion: v1
kind: Service
metadata:
  name: headless
spec:
  type: ClusterIP
  clusterIP: None
  clusterIPs: [None]
  selector: {app: db}
  ports:
  - {port: 5432}
---
apiVersion: v1
kind: Service
metadata:
  name: headless-without-selector
spec:
  clusterIP: None
  ipFamilies: [IPv6, IPv4]
  ipFamilyPolicy: RequireDualStack
---
apiVersion: v1
kind: Service
metadata:
  name: node-port
  annotations:
    service.kubernetes.io/topology-mode: Auto
    service.kubernetes.io/topology-aware-hints: Auto
spec:
  type: NodePort
  externalTrafficPolicy: Local
  ipFamilyPolicy: SingleStack
  ports:
  - {name: tcp, port: 53}
  - {name: udp, port: 53, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: load-balancer
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  allocateLoadBalancerNodePorts: false
  loadBalancerClass: example.com/balancer
  loadBalancerIP: 192.0.2.7
  loadBalancerSourceRanges: [192.0.2.0/24, "2001:db8::/64"]
  ports:
  - {port: 443, protocol: SCTP}
status:
  loadBalancer:
    ingress:
    - ip: 192.0.2.7
      ipMode: Proxy
      ports:
      - {port: 443, protocol: SCTP, error: example.com/Failed}
    - hostname: balancer.example.com
  conditions:
  - {type: Ready, status: "True", reason: Done, message: done, lastTransitionTime: "2026-01-01T00:00:00Z"}
---
apiVersion: v1
kind: Service
metadata:
  name: annotated-load-balancer
  annotations:
    service.beta.kubernetes.io/load-balancer-source-ranges: 192.0.2.0/24, 198.51.100.0/24
spec:
  type: LoadBalancer
  allocateLoadBalancerNodePorts: false
  ports:
  - {port: 80}
---
apiVersion: v1
kind: Service
metadata:
  name: external-name
spec:
  type: ExternalName
  externalName: db.example.com.
  externalIPs: [192.0.2.9]
  internalTrafficPolicy: Cluster
---
apiVersion: v1
kind: Endpoints
metadata:
  name: endpoints
subsets:
- addresses:
  - ip: 10.1.2.3
    hostname: one
    nodeName: node.example.com
    targetRef: {kind: Pod, name: one, namespace: default}
  notReadyAddresses:
  - ip: "2001:db8::1"
  ports:
  - {name: http, port: 80, appProtocol: http}
  - {name: dns, port: 53, protocol: UDP}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: ipv4
  labels: {kubernetes.io/service-name: web}
addressType: IPv4
endpoints:
- addresses: [10.1.2.3]
  conditions: {ready: true, serving: true, terminating: false}
  hostname: one
  nodeName: node.example.com
  zone: east
  targetRef: {kind: Pod, name: one}
  deprecatedTopology: {example.com/rack: a}
  hints:
    forZones: [{name: east}]
    forNodes: [{name: node.example.com}]
ports:
- {name: http, port: 80, appProtocol: http}
- {port: 53, protocol: UDP}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: ipv6
addressType: IPv6
endpoints:
- addresses: ["2001:db8::a"]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: fqdn
addressType: FQDN
endpoints:
- addresses: [db.example.com]
