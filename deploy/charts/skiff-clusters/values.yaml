# Skiff's image, which the controller and every cluster's pods run. `make release` writes it as
# skiff-image-ARCH.tar.zst, under this name: import that on the nodes, or push it and name your registry.
image:
  repository: skiff.invalid/skiff
  # The chart's appVersion by default, with "-" for "+".
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets, which must exist in this release's namespace and in each cluster's.
  pullSecrets: []

host:
  # The host's pod CIDRs, separated by commas, where its Nodes have no spec.podCIDRs.
  clusterCIDR: ""

controller:
  debug: false
  extraEnv: []
  resources:
    requests:
      cpu: 10m
      memory: 32Mi
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
