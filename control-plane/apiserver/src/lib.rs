//! The Kubernetes API server over any store, for an unmodified kubectl or client-go. Upstream: kube-apiserver.
//!
//! The modules form layers, listed bottom up. A module imports only those listed before it, so there is no cycle.
//!
//! 1. Types and data: [`error`], [`object`] (metadata accessors), [`egress`] (dialing nodes), `offload` (large
//!    requests), `scheme`, `labels` (label selectors), `rbac` (PolicyRule), `client_config` (of webhooks),
//!    `bootstrap_policy` (default roles and FlowSchemas), `openapi_cache`, [`signing`] (CSRs), `plugin_client`.
//! 2. Resources: [`resource`] (the resource table, strategies, CRDs, printer columns), [`request`] (user, request
//!    context, target), [`quota`], [`rest`] (APIs served in process), `aggregation` (APIServices), `peers`.
//! 3. Storage: [`storage`] (keys, pagination, encryption at rest), [`selector`], [`cache`] (the watch cache),
//!    [`lister`] (object access for the next layer), `webhook` (the webhook client).
//! 4. Policy: [`auth`] (authentication, RBAC, Node authorizer), [`audit`], `flowcontrol` (API Priority and
//!    Fairness), [`admission`].
//! 5. [`engine`]: the generic registry. A write passes mutating admission, validation, then validating admission.
//!    [`ownership`]: the ownerReference graph.
//! 6. [`server`]: options and shared state.
//! 7. On that state: [`http`] (filters and handlers), [`bootstrap`], `controllers` (namespace, CRD, APIService,
//!    flowcontrol, tokens), [`client`] (the loopback client).
//!
//! Objects are JSON values throughout; their schemas are in `skiff-schema`.
//!
//! The wire protocols of exec and port-forward are in `skiff-streaming`, the other controllers in
//! `skiff-controllers`.

pub mod admission;
mod aggregation;
pub mod audit;
pub mod auth;
pub mod bootstrap;
mod bootstrap_policy;
mod budget;
pub mod cache;
pub mod client;
mod client_config;
mod controllers;
pub mod egress;
pub mod engine;
pub mod error;
mod flowcontrol;
pub mod http;
mod labels;
pub mod lister;
pub mod object;
mod offload;
mod openapi_cache;
pub mod ownership;
mod peers;
mod plugin_client;
pub mod quota;
mod rbac;
pub mod request;
pub mod resource;
pub mod rest;
mod scheme;
pub mod selector;
pub mod server;
pub mod signing;
pub mod storage;
#[cfg(test)]
mod testing;
mod webhook;

pub use client::Client;
pub use engine::{Network, Ranges};
pub use flowcontrol::SEATS;
pub use offload::set_allocator_purge;
pub use server::{ApiServer, Config, Options};
pub use webhook::FrontProxy;
