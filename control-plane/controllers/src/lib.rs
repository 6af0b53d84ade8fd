//! What a Kubernetes control plane does by itself: controllers, garbage collection and
//! scheduling.
//!
//! All of it speaks to the API of the same process, and learns of changes by following them. A
//! controller (`controller::Controller`) says what it follows, which of its objects are
//! due after a change, and how one is brought in order. Everything else is the same for all.
//!
//! * `controller`, `queue`, `pacing`, `work`: how each works.
//! * `owner`, `pod`, `conditions`: what many of them need.
//! * `replicas`, `deployments`, `endpoints`, ...: one module for each kind of work.
//! * `certificates`: requests for certificates are approved, signed and forgotten.
//! * `tokens`: by which somebody new introduces himself.
//! * `autoscaling`: how many pods there should be, by figures of them.
//! * `ranges`: which addresses the pods of a node have.
//! * `placement`: where pods may run; `scheduler`: where they do.
//! * `garbage`: what belonged to objects that are gone.
//! * `addons`: what files in a folder say.
//! * `election`: of several servers one does the work.
//! * `metrics`: how they get on.

mod addons;
mod amount;
mod autoscaling;
mod backoff;
mod budgets;
mod certificates;
mod conditions;
mod controller;
mod cron;
mod daemons;
mod deployments;
mod election;
mod endpoints;
mod events;
mod garbage;
mod hash;
mod history;
mod jobs;
mod key;
mod leftovers;
mod lister;
mod manager;
mod metrics;
mod nodes;
mod owner;
mod pacing;
mod placement;
mod pod;
mod queue;
mod quotas;
mod ranges;
mod replicas;
mod roles;
mod scheduler;
mod stateful;
mod storage_protection;
mod tokens;
mod work;

pub use addons::AddOns;
pub use autoscaling::Figures;
pub use certificates::{Authority, Signer};
pub use manager::{Component, Manager};
pub use ranges::PodNetworks;
