//! The Kubernetes API over any store: what an unmodified kubectl or client-go speaks to.
//!
//! * [`server`]: the server, its options and its life.
//! * [`resource`]: resources as data. A new one is a line of a table.
//! * [`engine`]: what is done with objects, the same way for all resources.
//! * [`storage`]: objects in the store, as etcd's tools know them.
//! * [`cache`]: the newest state and the latest changes of each resource.
//! * [`selector`]: labels and fields.
//! * [`auth`]: who asks, and whether he may.
//! * [`admission`]: what every write has to pass.
//! * [`audit`]: who did what, line by line.
//! * [`http`]: requests and answers.
//! * [`egress`]: how kubelets and pods are reached.
//! * [`bootstrap`]: what a cluster has from its beginning.
//! * [`client`]: the same API for programs in this process.
//! * [`quota`]: what objects use of a namespace's quota.
//! * [`signing`]: what stands in requests for certificates.
//! * [`ownership`]: which objects belong to which, over all resources.
//! * `definitions`: what users define is served.
//! * `aggregation`: so is what other programs serve.
//! * `fairness`: who is served first where too many ask.
//! * `webhook`: other programs that are asked.
//! * `namespaces`: each is furnished, and emptied before it goes.
//!
//! An object is a JSON value everywhere; what kinds look like is `skiff-schema`'s to know.
//!
//! Not here: the wire protocols of exec and port-forward (`skiff-streaming`). Controllers and the scheduler are
//! in `skiff-controllers`; only namespaces are looked after here.

pub mod admission;
mod aggregation;
pub mod audit;
pub mod auth;
pub mod bootstrap;
pub mod cache;
pub mod client;
mod definitions;
pub mod egress;
pub mod engine;
pub mod error;
mod fairness;
pub mod http;
mod namespaces;
pub mod object;
mod offload;
pub mod ownership;
pub mod quota;
pub mod resource;
pub mod selector;
pub mod server;
pub mod signing;
pub mod storage;
#[cfg(test)]
mod testing;
mod webhook;

pub use client::Client;
pub use engine::{Network, Ranges};
pub use fairness::SEATS;
pub use server::{ApiServer, Config, Options};
pub use webhook::FrontProxy;
