//! The current faults and leader elections of this process, for `skiff status`.
//!
//! A component that keeps retrying after a failure holds a [`Check`], and one that needs a leader a [`Candidate`].
//! Both are registered for the whole process, as metrics are, and only while they live: a component that is stopped
//! leaves no stale fault. Nothing is stored, and readiness does not depend on them.
//!
//! Upstream: the named checks of `k8s.io/apiserver/pkg/server/healthz`.

mod check;
mod election;
mod registry;

pub use check::{Area, Check, Fault, MAX_REPORT_BYTES, Probe, TUNNEL_PROTOCOL, faults, one_line};
pub use election::{Candidate, Election, Leading, elections};
