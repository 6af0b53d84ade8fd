//! What runs a node's pods, put together once for `skiff agent` and `skiff server`.
//!
//! ```text
//! options     the flags, as the settings of the kubelet and of containerd
//! preflight   what must be there before anything is made: root, a runtime, the kubelet's port
//! programs    whether the runtime's programs are installed
//! run         containerd, images, the kubelet, its HTTPS port, the pod network, in that order
//! policy      what servers may reach through the tunnel
//! retry       one line in the log for a fault, and the next attempt
//! ```
//!
//! K3s: `pkg/agent/run.go`.

mod options;
mod policy;
mod preflight;
mod retry;
mod run;

pub(crate) use options::Options;
pub(crate) use policy::TunnelPolicy;
pub(crate) use preflight::check;
pub(crate) use retry::{Fault, keep_running};
pub(crate) use run::{Joined, ManagedRuntime};
