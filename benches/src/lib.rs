//! Load for any etcd endpoint, and comparisons of servers.
//!
//! * [`client`]: a client that costs little.
//! * [`load`]: what is asked, by how many, how often; how long each answer took.
//! * [`cluster`]: a Kubernetes cluster under the load of fake nodes and their pods.
//! * [`compare`]: two servers side by side.
//! * `gauge`: what a process cost, as the kernel tells.
//! * [`report`]: what came of it, as a table and as JSON.
//!
//! Latency counts from the moment a request was due, and not from when it was sent: where a
//! server stalls, the requests that should have been made meanwhile count as late too.

pub mod client;
pub mod cluster;
pub mod compare;
mod gauge;
pub mod load;
pub mod report;

pub use client::{Access, Address, Login};
pub use load::{Gauged, Nodes, Pace, Plan, Workload, run};
