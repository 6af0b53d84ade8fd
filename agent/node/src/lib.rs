//! Runs a node's pods, for `skiff agent` and `skiff server`.
//!
//! * `options`: what it runs with; the binary makes that of its flags.
//! * [`connection`]: the load balancer and the tunnels.
//! * `preflight`: the checks before anything is created.
//! * `run`: starts the network, containerd, the image import, the kubelet and its HTTPS port, in that order.
//! * `network`: the overlay, the service proxy, network policy, DNS and the service load balancer.
//! * `policy`: what servers may reach through the tunnel.
//! * `retry`: logs a failure once, and retries.
//!
//! K3s: `pkg/agent/run.go`.

pub mod connection;
mod network;
mod options;
mod policy;
mod preflight;
mod retry;
mod run;

pub use network::{ManagedDns, serve_saved_dns};
pub use options::{Config, ConfigSource, Network, Options, STATIC_POD_DIR, cluster_cidrs, of_servers};
pub use policy::TunnelPolicy;
pub use preflight::check;
pub use retry::{Fault, keep_running};
pub use run::{Joined, ManagedRuntime};
