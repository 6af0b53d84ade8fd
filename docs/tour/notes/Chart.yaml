apiVersion: v2
name: notes
description: A notebook on a volume, served by busybox.
version: 1.0.0
