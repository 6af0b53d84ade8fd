//! The agent side of a node's connection to the servers. Upstream: K3s's `pkg/agent`.
//!
//! ```text
//! join/       trusts a cluster by its token, gets the node's certificates, renews them
//! autonomy/   a checkpoint of what the node reads, from which it starts without a server
//! balancer/   a local port that leads to whichever server is well
//! directory   learns of the servers from the servers, and tells the balancer
//! health      sends the node's faults to a server that asks
//! settings    learns the cluster's settings, and keeps them for the next start
//! tunnels/    a tunnel to every server, so that servers reach the node
//! ```
//!
//! They share only values: the balancer publishes the server list, the tunnels report server health
//! to the balancer, and the join provides the TLS config to both. Nothing here parses flags, and
//! listeners are passed in.

mod address;
pub mod autonomy;
mod backoff;
pub mod balancer;
mod directory;
mod files;
pub mod health;
pub mod join;
pub mod layout;
mod reason;
mod settings;
pub mod tunnels;

pub use address::{AddressError, ServerAddress};
pub use directory::{follow_servers, follow_servers_as};
pub use settings::{ClusterSettings, NetworkSettings, NodeSettings, learn_settings};
