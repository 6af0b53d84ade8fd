apiVersion: v2
name: skiff-clusters
description: Skiff's controller of clusters within a cluster, with k3k's Cluster and VirtualClusterPolicy.
type: application
version: 0.1.1
appVersion: v1.36.0+skiff2
kubeVersion: ">=1.30.0-0"
