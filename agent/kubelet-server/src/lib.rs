//! The HTTPS routes of the kubelet: logs, streams, stats and metrics, with authentication.
