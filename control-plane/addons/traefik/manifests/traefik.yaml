# To change Traefik's values, create a HelmChartConfig named traefik in kube-system.
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata:
  name: traefik-crd
  namespace: kube-system
spec:
  chart: https://%{KUBERNETES_API}%/static/%{CRD_CHART}%
  failurePolicy: retry
  forceConflicts: true
---
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata:
  name: traefik
  namespace: kube-system
spec:
  chart: https://%{KUBERNETES_API}%/static/%{CHART}%
  # A failed upgrade must leave the running Traefik in place.
  failurePolicy: retry
  forceConflicts: true
  valuesContent: |-
    global:
      systemDefaultRegistry: %{REGISTRY}%
    image:
      repository: %{REPOSITORY}%
      tag: %{TAG}%
