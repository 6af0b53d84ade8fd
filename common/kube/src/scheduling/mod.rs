//! Whether a pod may run on a node: what the scheduler, controllers and the kubelet must agree on.
//!
//! Upstream: `k8s.io/component-helpers/scheduling/corev1`.

pub mod nodeaffinity;
pub mod taints;
