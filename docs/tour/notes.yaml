apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata:
  name: notes
  namespace: kube-system
spec:
  chart: https://%{KUBERNETES_API}%/static/charts/notes.tgz
  targetNamespace: notes
  createNamespace: true
  valuesContent: |-
    host: notes.example.com
