//! What happens to pods when their host shuts down. Upstream: `pkg/kubelet/nodeshutdown`.
//!
//! With a grace period, `manager` delays the shutdown and terminates the pods while the kubelet still runs. Whatever
//! runs when Skiff itself is stopped is left to [`PodShutdown`].

mod dbus;
pub(crate) mod interrupted;
mod logind;
pub(crate) mod manager;
mod pod_shutdown;

pub use pod_shutdown::PodShutdown;
