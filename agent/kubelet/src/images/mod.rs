//! Images: pulls with back-off, and garbage collection. Upstream: `pkg/kubelet/images`.

mod gc;
mod intents;
mod pulls;
mod records;

pub(crate) use gc::{Collector, remove_unused};
pub(crate) use pulls::{Pulls, Wanted};
