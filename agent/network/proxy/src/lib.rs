//! The service proxy: Services and EndpointSlices as nftables rules, in a table `skiff-proxy` for each family.
//!
//! `cache` holds the objects, `service` and `endpoints` turn them into routes, and `table` turns changed routes
//! into a transaction, which `ruleset` applies. `layout` describes the table. Of an object's text, only parsed
//! addresses, numbers and digests reach nft. `quota` decides which Services fit the node, and `sockets` and
//! `checkpoint` who keeps a port.
//!
//! Upstream: kube-proxy, `pkg/proxy/nftables`.

mod cache;
mod checkpoint;
mod config;
mod conntrack;
mod dialect;
mod endpoints;
mod health;
mod http;
mod inventory;
mod items;
mod layout;
mod metrics;
mod netlink;
mod offline;
mod problem;
mod proxier;
mod quota;
mod route;
mod ruleset;
mod run;
mod script;
mod service;
mod sockets;
mod sysctl;
mod table;
#[cfg(test)]
mod tests;

use skiff_files::blocking;

pub use config::{Config, Conntrack, NodePortAddresses, Options};
pub use run::{Sources, cleanup, run};
pub use sysctl::configure_conntrack;
