apiVersion: helm.cattle.io/v1
kind: HelmChartConfig
metadata:
  name: traefik
  namespace: kube-system
spec:
  valuesContent: |-
    ports:
      web:
        http:
          redirections:
            entryPoint: {to: websecure, scheme: https}
    log:
      # Misspelled on purpose.
      levle: DEBUG
