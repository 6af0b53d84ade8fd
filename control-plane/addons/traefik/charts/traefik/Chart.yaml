apiVersion: v2
name: traefik
description: The Traefik that is packaged with Skiff. It reads the common values of Traefik's own chart.
version: 1.0.0
