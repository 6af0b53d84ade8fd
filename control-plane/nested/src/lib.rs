//! Clusters within a cluster. Upstream: rancher/k3k, whose API `k3k.io/v1beta1` this serves.
//!
//! ```text
//! api/         Cluster and VirtualClusterPolicy
//! controller/  on the host: turns a Cluster into servers, agents or a virtual kubelet, and applies policies
//! kubelet/     shared mode: runs an inner cluster's pods in its namespace on the host
//! entrypoint/  what a server's or an agent's container does before it becomes `skiff server` or `skiff agent`
//! manage/      what `skiff cluster` does on the host: waiting, updates, policies, Secrets, addresses
//! credentials  an inner cluster's CAs and kubeconfigs; `endpoint` is where it is reached
//! rest         the client of either API server
//! ```
//!
//! The *host* is the cluster that runs the pods, and may be any Kubernetes. The administrator of an inner cluster
//! controls every object in it, and is not trusted.

pub mod api;
pub mod controller;
pub mod credentials;
pub mod endpoint;
pub mod entrypoint;
mod error;
pub mod kubelet;
pub mod manage;
pub mod names;
mod reconciler;
pub mod rest;
#[cfg(test)]
mod testing;

pub use error::Error;
