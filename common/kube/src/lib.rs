//! What every client of the Kubernetes API needs: typed objects, a client, informers and listers, a workqueue,
//! the controller loop, leader election and an event recorder. It imports no server.
//!
//! A [`Client`] is an [`HttpsClient`], as the kubelet has, with [`informer`]s of its own; or a [`Loopback`] in the
//! API server's process, as controllers and the scheduler have, whose [`Lister`]s read the server's watch cache.
//!
//! Upstream: `k8s.io/client-go` and `k8s.io/component-helpers`.

mod backoff;
pub mod cache;
pub mod checkpoint;
mod client;
pub mod clock;
pub mod conditions;
pub mod controller;
pub mod crd;
mod decode;
pub mod downward;
pub mod dynamic;
mod error;
pub mod events;
mod https;
pub mod informer;
mod kubelet_client;
pub mod labels;
pub mod leaderelection;
mod loopback;
pub mod memory;
pub mod metadata;
mod object;
pub mod object_cache;
pub mod ownership;
pub mod pod;
pub mod projection;
pub mod quantity;
pub mod raw;
pub mod recovery;
pub mod resourceclaim;
pub mod scheduling;
pub mod shared_informer;
pub mod storage;
mod task;
#[cfg(test)]
mod testing;
mod typed;
pub mod workqueue;
pub mod zpages;

use std::collections::BTreeMap;

pub use k8s_openapi::api::core::v1 as core;
pub use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
pub use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
pub use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
pub use k8s_openapi::{ByteString, ClusterResourceScope, Metadata, NamespaceResourceScope, Resource};
pub use k8s_openapi::{api, apiextensions_apiserver, jiff, kube_aggregator};

pub use backoff::Backoff;
pub use cache::{Cached, Lister, WatchEvent};
pub use client::{ByteStream, Client, Method, Request};
pub use decode::{decode, is_zero_time, repair};
pub use error::Error;
pub use https::{HttpsClient, TlsSource};
pub use kubelet_client::KubeletClient;
pub use loopback::{Loopback, LoopbackServer, Written};
pub use object::{HasStatus, Object, ObjectKey};
pub use task::Task;
pub use typed::{Api, List, Patch, Selector, escape};

/// Quantities by the name of their resource.
pub type ResourceList = BTreeMap<String, Quantity>;

/// The current time, in the whole seconds that the API keeps.
pub fn now() -> meta::Time {
    time(now_seconds())
}

/// The current Unix time in seconds.
pub fn now_seconds() -> i64 {
    jiff::Timestamp::now().as_second()
}

/// A Unix time in seconds; the epoch for one that no calendar has.
pub fn time(seconds: i64) -> meta::Time {
    meta::Time(jiff::Timestamp::from_second(seconds).unwrap_or_default())
}
