//! The resource metrics API, metrics.k8s.io.
