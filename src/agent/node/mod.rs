//! The wiring that runs a node's pods, shared by `skiff agent` and `skiff server`.
//!
//! * `options`: the flags, as kubelet and containerd configuration.
//! * `preflight`: the checks before anything is created.
//! * `run`: starts the network, containerd, the image import, the kubelet and its HTTPS port, in that order.
//! * `network`: the overlay, the service proxy, network policy, DNS and the service load balancer.
//! * `policy`: what servers may reach through the tunnel.
//! * `retry`: logs a failure once, and retries.
//!
//! K3s: `pkg/agent/run.go`.

mod network;
mod options;
mod policy;
mod preflight;
mod redacted;
mod retry;
mod run;

pub(crate) use network::serve_saved_dns;
pub(crate) use options::Options;
pub(crate) use policy::TunnelPolicy;
pub(crate) use preflight::check;
pub(crate) use retry::{Fault, keep_running};
pub(crate) use run::{Joined, ManagedRuntime};
