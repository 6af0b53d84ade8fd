//! Writes earlier versions of objects back into a running cluster, through its API.
//!
//! [`select`] adds what the chosen objects need, [`Plan::new`] compares them with the cluster, and [`Plan::apply`]
//! writes them. Nothing is deleted, and no progress is stored: a new plan finds what an interrupted one has left.
//!
//! Its tests are with those of the controllers, which have a whole control plane. Kubernetes and K3s have no
//! counterpart; the nearest is Velero's restore.

mod apply;
mod cluster;
mod error;
mod fields;
mod helm;
mod managed_fields;
mod owners;
mod plan;
mod rules;
mod saved;
mod select;
mod services;
mod stateful_sets;
mod step;
mod volumes;

pub use error::Error;
pub use plan::{Plan, Report};
pub use saved::Saved;
pub use select::{Lookup, Query, Selection, select};
pub use step::{Action, Step};

/// The field manager that the client must write as.
pub const FIELD_MANAGER: &str = "skiff-history";
