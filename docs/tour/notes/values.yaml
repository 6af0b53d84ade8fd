host: notes.localhost
image: docker.io/library/busybox:1.37
storage: 64Mi
maxReplicas: 2
