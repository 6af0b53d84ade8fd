//! The controllers of the control plane, and the [`Manager`] that runs them or the scheduler on the leader.
//!
//! Each module is named after its counterpart in upstream's `pkg/controller`, and has a `start` that
//! `manager` calls. A controller implements [`skiff_kube::controller::Controller`] and reaches the API only through
//! a [`skiff_kube::Loopback`], as upstream's service account and within its role; `util` has what several share.
//! The namespace and CRD controllers are in the API server, which needs them even where these are disabled.
//!
//! Upstream: `cmd/kube-controller-manager` and `pkg/controller`.

mod accounts;
mod bootstrap;
mod certificates;
mod clusterroleaggregation;
mod cronjob;
mod daemon;
mod deployment;
mod disruption;
mod endpoint;
mod garbagecollector;
mod history;
mod job;
mod manager;
mod nodeipam;
mod nodelifecycle;
mod podautoscaler;
mod podgc;
mod replicaset;
mod resourceclaim;
mod resourcequota;
mod statefulset;
mod storage_protection;
mod util;
mod validatingadmissionpolicystatus;
mod volume;

pub use skiff_addons::AddOns;
pub use skiff_scheduler::Config as SchedulerConfig;

pub use certificates::{Authority, Signer};

pub use manager::{Component, Manager};

pub use nodeipam::{ClusterCidrs, PodNetworks};

pub use nodelifecycle::{LocalHeartbeats, NodeLifecycleConfig};

#[doc(hidden)]
pub use podautoscaler::MetricsClient as Figures;
pub use podautoscaler::{HpaConfig, MetricsClient};
