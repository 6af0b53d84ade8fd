//! A DaemonSet for all nodes.

use serde_json::{Value, json};
use skiff_test_support::Rng;

use super::{Action, Facts, IMAGES, NAME, Promise, Verdict, Workload, require, rollout_or_mix};
use crate::cluster::workload;
use crate::simulation::record::{Change, Kind};

pub(super) struct DaemonSet;

fn unavailable_nodes(facts: &Facts) -> usize {
    let is_unavailable =
        |node: &str| facts.api.count_pods(|pod| pod.node() == node && pod.is_available()) == 0;
    facts.api.all(Kind::Node).filter(|node| is_unavailable(&node.name)).count()
}

impl Workload for DaemonSet {
    fn nodes(&self, rng: &mut Rng) -> i64 {
        rng.between(2, 4)
    }

    fn object(&self, rng: &mut Rng) -> Value {
        let mut object = workload(NAME, IMAGES[0]);
        let (surge, unavailable) = *rng.pick(&[(0, 1), (0, 2), (1, 0), (2, 0)]);
        object["spec"]["updateStrategy"] =
            json!({ "rollingUpdate": { "maxSurge": surge, "maxUnavailable": unavailable } });
        object
    }

    /// No pod fails, since the back-off before its replacement is by the wall clock.
    fn actions(&self, rng: &mut Rng) -> Vec<Action> {
        rollout_or_mix(rng, &[Action::AddNode, Action::EvictPod, Action::FailProbe])
    }

    fn check(&mut self, facts: &Facts, change: &Change) -> Verdict {
        let set = facts.owner();
        if let Some(new) = change.created_pod() {
            let surge = set.count("/spec/updateStrategy/rollingUpdate/maxSurge");
            let rivals = facts.api.count_pods(|pod| {
                pod.is_active() && pod.node() == new.node() && (surge == 0 || pod.image() == new.image())
            });
            require(rivals <= 1, Promise::OnePod)?;
            // A node no longer counts once its new pod is available, even if the old one cannot be deleted.
            let starting = facts.api.count_pods(|pod| pod.is_active() && !pod.is_available());
            let is_surging = surge > 0 && facts.is_undisturbed && new.image() != IMAGES[0];
            require(!is_surging || starting <= surge, Promise::MaxSurge)?;
        }
        if set.image() != IMAGES[0] && facts.rollout_deletes_available_pod(change) {
            let allowed = set.count("/spec/updateStrategy/rollingUpdate/maxUnavailable");
            require(unavailable_nodes(facts) <= allowed, Promise::MaxUnavailable)?;
        }
        Ok(())
    }

    fn has_converged(&self, facts: &Facts) -> bool {
        let fields = ["desiredNumberScheduled", "updatedNumberScheduled", "numberAvailable"];
        facts.is_rolled_out(facts.api.all(Kind::Node).count(), fields) && unavailable_nodes(facts) == 0
    }
}
