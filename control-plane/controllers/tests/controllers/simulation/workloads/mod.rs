//! What a user does to a workload, and what its controller promises.

mod daemon_set;
mod deployment;
mod job;
mod stateful_set;

use std::sync::Arc;

use serde_json::Value;
use skiff_test_support::Rng;

use super::api::Api;
use super::cache::Cache;
use super::record::{Change, Kind, Record};
use crate::cluster::is_observed;

const NAME: &str = "app";
/// A workload begins with the first, so that setting it again is a rollback.
const IMAGES: [&str; 3] = ["v1", "v2", "v3"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Promise {
    MaxUnavailable,
    MaxSurge,
    /// No pod is created beyond the most `replicas` or `parallelism` that its owner has had.
    NoSurplusPod,
    /// With Recreate, old pods stop before new ones start; with OrderedReady, lower ordinals are ready first.
    Order,
    /// For an ordinal, a completion index or a node.
    OnePod,
    /// A claim is neither deleted nor given to its pod before a scale-down may remove that pod.
    ClaimIsKept,
    /// A Job counts no pod twice.
    CountedOnce,
    /// A round has a limited number of requests, and a new leader of a settled cluster sends none.
    NoWriteLoop,
    Convergence,
}

/// The error is the promise that was broken.
pub(super) type Verdict = Result<(), Promise>;

pub(super) fn require(holds: bool, promise: Promise) -> Verdict {
    if holds { Ok(()) } else { Err(promise) }
}

#[derive(Debug, Clone)]
pub(super) enum Action {
    SetImage(&'static str),
    /// A field of the spec.
    Set(&'static str, Value),
    AddNode,
    EvictPod,
    FailPod,
    /// A pod is unready for a while.
    FailProbe,
}

pub(super) trait Workload {
    fn nodes(&self, _rng: &mut Rng) -> i64 {
        1
    }

    fn object(&self, rng: &mut Rng) -> Value;

    fn actions(&self, rng: &mut Rng) -> Vec<Action>;

    /// Called whenever any cache has advanced.
    fn observe_pod_cache(&mut self, _facts: &Facts, _pods: &Cache) {}

    /// Called after each change.
    fn check(&mut self, facts: &Facts, change: &Change) -> Verdict;

    fn has_converged(&self, facts: &Facts) -> bool;
}

pub(super) fn of(kind: Kind) -> Box<dyn Workload> {
    match kind {
        Kind::DaemonSet => Box::new(daemon_set::DaemonSet),
        Kind::Deployment => Box::new(deployment::Deployment::default()),
        Kind::Job => Box::new(job::Job::default()),
        Kind::StatefulSet => Box::new(stateful_set::StatefulSet::default()),
        _ => panic!("{kind:?} is no workload"),
    }
}

/// Either a plain rollout, or a few of the `others` and of changes of the image.
fn rollout_or_mix(rng: &mut Rng, others: &[Action]) -> Vec<Action> {
    if rng.chance(50) {
        return vec![Action::SetImage(IMAGES[1])];
    }
    let count = rng.between(2, 4);
    let action = |_| match rng.chance(35) {
        true => rng.pick(&IMAGES.map(Action::SetImage)).clone(),
        false => rng.pick(others).clone(),
    };
    (0..count).map(action).collect()
}

/// What promises are checked against.
pub(super) struct Facts {
    pub(super) kind: Kind,
    pub(super) api: Api,
    /// Whether this round only creates the workload, or only rolls it out once. Otherwise upstream too may act on
    /// a spec or a readiness that is out of date, and exceed the limits of a rollout.
    is_undisturbed: bool,
}

impl Facts {
    pub(super) fn new(kind: Kind, api: Api) -> Facts {
        Facts { kind, api, is_undisturbed: true }
    }

    pub(super) fn begin_round(&mut self, actions: &[Action]) {
        self.is_undisturbed = matches!(actions, [] | [Action::SetImage(_)]);
    }

    pub(super) fn owner(&self) -> Arc<Record> {
        self.api.get(self.kind, NAME).unwrap()
    }

    fn rollout_deletes_available_pod(&self, change: &Change) -> bool {
        self.is_undisturbed && change.deleted_pod().is_some_and(Record::is_available)
    }

    /// Whether so many pods run, all are available and updated, and these fields of the status say so.
    fn is_rolled_out(&self, wanted: usize, fields: [&str; 3]) -> bool {
        let owner = self.owner();
        self.api.count_pods(|pod| !pod.is_terminal()) == wanted
            && self.api.count_pods(|pod| pod.is_available() && pod.image() == owner.image()) == wanted
            && fields.iter().all(|field| owner.count(&format!("/status/{field}")) == wanted)
            && is_observed(&owner.value)
    }
}
