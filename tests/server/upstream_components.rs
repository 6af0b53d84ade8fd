//! Upstream's kube-controller-manager and kube-scheduler in place of Skiff's.
