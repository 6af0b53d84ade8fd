# Plans of system-upgrade-controller: the servers one at a time, then the other nodes. Set the version and the image.
---
apiVersion: upgrade.cattle.io/v1
kind: Plan
metadata:
  name: skiff-server
  namespace: system-upgrade
spec:
  version: v1.36.0+skiff2
  concurrency: 1
  serviceAccountName: system-upgrade
  nodeSelector:
    matchExpressions:
      - {key: node-role.kubernetes.io/control-plane, operator: Exists}
  tolerations:
    - operator: Exists
  upgrade:
    image: skiff.invalid/skiff-upgrade
---
apiVersion: upgrade.cattle.io/v1
kind: Plan
metadata:
  name: skiff-agent
  namespace: system-upgrade
spec:
  version: v1.36.0+skiff2
  concurrency: 1
  serviceAccountName: system-upgrade
  nodeSelector:
    matchExpressions:
      - {key: node-role.kubernetes.io/control-plane, operator: DoesNotExist}
  tolerations:
    - operator: Exists
  prepare:
    image: skiff.invalid/skiff-upgrade
    args: [prepare, skiff-server]
  upgrade:
    image: skiff.invalid/skiff-upgrade
