//! The kubelet: runs the pods that are bound to a node, and reports them and the node.
//!
//! ```text
//! pods/       which pods the node has: from the API server and from files; their status back
//! admission/  whether a pod fits and may run here
//! worker/     one task for each pod, which reconciles it with the runtime
//! spec/       a pod's spec as CRI wants it: environment, mounts, security, resources, DNS
//! prober/     probes and lifecycle hooks
//! volumes/    claims, nfs and CSI volumes: set up and torn down beside the worker
//! images/     pulls and garbage collection
//! registry/   image references, credentials and their providers
//! node/       the Node, its status and its lease
//! network     the hook between a pod's sandbox and its first container
//! eviction/   what happens when the node runs low
//! shutdown/   what happens when the host shuts down
//! runtime     the runtime's health, and its events as wake-ups of workers
//! state/      what all of these share through `context`; it imports none of their loops
//! ```
//!
//! What runs is known from the runtime alone, so a restart of the kubelet disturbs no container. Workers sleep
//! until their pod, one of its containers, probes or sources changes, or a back-off ends.
//!
//! Upstream: `pkg/kubelet`.

mod admission;
mod adoption;
mod blocked;
mod config;
mod context;
mod devices;
mod error;
mod eviction;
mod files;
mod host;
mod images;
mod job;
mod kubelet;
mod logs;
mod metrics;
mod names;
mod network;
mod node;
mod pacer;
mod pods;
mod prober;
mod registry;
mod runtime;
mod shutdown;
mod spec;
mod state;
mod sysctl;
#[cfg(test)]
mod testing;
mod userns;
mod volumes;
mod worker;

pub use adoption::{AdoptionError, adopt_root, check_root};
pub use config::{Config, ConfigError, ConfigFiles, FileError, FileSetting, FlagEffect, Signal, Threshold};
pub use error::KubeletError;
pub use host::KERNEL_TUNABLES;
pub use kubelet::Kubelet;
pub use network::{NetworkHook, Start};
pub use shutdown::PodShutdown;
pub use spec::env::service_variables;

/// The release, `v1.36.x+skiffN`, which the node reports as `kubeletVersion`.
pub const VERSION: &str = include_str!("../../../VERSION").trim_ascii();
