//! NetworkPolicy on nftables, in force before a pod's first container starts.
//!
//! ```text
//! caches, sandboxes   the cluster's policies, pods and namespaces; the addresses that the kubelet reports
//! spec                a NetworkPolicy, parsed
//! topology            which pod has which address
//! plan, builder       the chains and sets that the node needs
//! budget, shares      the limits of their work and size, and which namespace bears them
//! ruleset, table      the table as data, and the transaction from one to the next
//! reconciler          keeps the kernel current, and decides which pods may start when it cannot
//! ```
//!
//! K3s: `pkg/agent/netpol`, which is kube-router's network policy controller.

mod budget;
mod builder;
mod caches;
mod checkpoint;
mod conntrack;
mod controller;
mod events;
mod plan;
mod pod;
mod ranges;
mod reconciler;
mod ruleset;
mod sandboxes;
mod shares;
mod size;
mod spec;
mod table;
#[cfg(test)]
mod tests;
mod topology;

use std::io;

use skiff_files::blocking;
use skiff_nftables::CommandError;

pub use controller::{Config, Controller, Start, remove};

/// Why the node's rules are not current.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("cannot read the cluster's NetworkPolicies, pods and namespaces: {0}")]
    Api(#[from] skiff_kube::Error),
    #[error("the kubelet has not listed the node's sandboxes yet")]
    NotRestored,
    #[error("nft is not installed: install nftables, or start the servers with --disable-network-policy")]
    NoNft,
    #[error(transparent)]
    Nft(#[from] CommandError),
    #[error("cannot delete the conntrack entries of a pod's address: {0}")]
    Conntrack(io::Error),
    #[error("the network policy controller has stopped")]
    Stopped,
}
