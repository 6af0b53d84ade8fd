//! What every client of the Kubernetes API needs: typed objects, a client, informers, a work queue and
//! an event recorder. It knows no server.
//!
//! Upstream: `k8s.io/client-go` and `k8s.io/component-helpers`.

mod backoff;
mod client;
pub mod downward;
mod error;
pub mod events;
mod https;
pub mod informer;
mod object;
pub mod object_cache;
pub mod pod;
pub mod quantity;
mod task;
#[cfg(test)]
mod testing;
mod typed;
pub mod workqueue;

use std::collections::BTreeMap;

pub use k8s_openapi::api::core::v1 as core;
pub use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
pub use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
pub use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
pub use k8s_openapi::{ByteString, api, jiff};

pub use backoff::Backoff;
pub use client::{ByteStream, Client, Method, Request};
pub use error::Error;
pub use https::{HttpsClient, TlsSource};
pub use object::{Object, ObjectKey};
pub use task::Task;
pub use typed::{Api, List, Patch, Selector};

/// Quantities by the name of their resource.
pub type ResourceList = BTreeMap<String, Quantity>;

/// The current time, in the whole seconds that the API keeps.
pub fn now() -> meta::Time {
    time(jiff::Timestamp::now().as_second())
}

/// A Unix time in seconds; the epoch for one that no calendar has.
pub fn time(seconds: i64) -> meta::Time {
    meta::Time(jiff::Timestamp::from_second(seconds).unwrap_or_default())
}
