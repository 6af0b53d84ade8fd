apiVersion: v2
name: traefik-crd
description: The CRDs of the Traefik that is packaged with Skiff.
version: 1.0.0
