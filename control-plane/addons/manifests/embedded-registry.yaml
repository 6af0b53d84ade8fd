# Spegel authenticates nobody. Only its peers, and each pod's own node, may read or offer images.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: embedded-registry
  namespace: kube-system
spec:
  podSelector:
    matchLabels:
      k8s-app: embedded-registry
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              k8s-app: embedded-registry
---
# By this name the nodes' static pods find each other.
apiVersion: v1
kind: Service
metadata:
  name: embedded-registry
  namespace: kube-system
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    k8s-app: embedded-registry
  ports:
    - name: router
      port: 5001
