//! A Deployment and its ReplicaSets.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skiff_kube::cache::RawObject;
use skiff_test_support::Rng;

use super::{Action, Facts, IMAGES, NAME, Promise, Verdict, Workload, require, rollout_or_mix};
use crate::cluster::workload;
use crate::simulation::record::{Change, Kind, Record};

#[derive(Default)]
pub(super) struct Deployment {
    /// By the UID of each ReplicaSet.
    most_replicas: BTreeMap<String, usize>,
}

impl Workload for Deployment {
    fn object(&self, rng: &mut Rng) -> Value {
        let mut object = workload(NAME, IMAGES[0]);
        let (surge, unavailable) = *rng.pick(&[(0, 1), (1, 0), (1, 1), (2, 0), (2, 1), (0, 2)]);
        object["spec"]["strategy"] = match rng.chance(15) {
            true => json!({ "type": "Recreate" }),
            false => json!({ "rollingUpdate": { "maxSurge": surge, "maxUnavailable": unavailable } }),
        };
        object["spec"]["replicas"] = rng.between(3, 5).into();
        object["spec"]["revisionHistoryLimit"] = rng.between(0, 2).into();
        object["spec"]["progressDeadlineSeconds"] = i32::MAX.into();
        object
    }

    fn actions(&self, rng: &mut Rng) -> Vec<Action> {
        let [scale, rescale] = [(); 2].map(|()| Action::Set("replicas", rng.between(0, 6).into()));
        rollout_or_mix(rng, &[scale, rescale, Action::EvictPod, Action::FailPod, Action::FailProbe])
    }

    fn check(&mut self, facts: &Facts, change: &Change) -> Verdict {
        let (owner, object) = (facts.owner(), change.object());
        let is_rolling = owner.value["spec"]["strategy"]["type"] == "RollingUpdate";
        if object.kind == Kind::ReplicaSet {
            let most = self.most_replicas.entry(object.uid.clone()).or_default();
            *most = object.replicas().max(*most);
            // Not the pods: a ReplicaSet whose deletions are refused has more than its spec says.
            let total: usize = facts.api.all(Kind::ReplicaSet).map(|set| set.replicas()).sum();
            let allowed = owner.replicas() + owner.count("/spec/strategy/rollingUpdate/maxSurge");
            require(!facts.is_undisturbed || total <= allowed, Promise::MaxSurge)?;
        }
        if let Some(new) = change.created_pod() {
            let siblings =
                facts.api.count_pods(|pod| pod.is_active() && pod.controller() == new.controller());
            require(siblings <= self.most_replicas[new.controller().unwrap().uid], Promise::NoSurplusPod)?;
            let old = facts.api.count_pods(|pod| !pod.is_terminal() && pod.image() != new.image());
            require(is_rolling || !facts.is_undisturbed || old == 0, Promise::Order)?;
        }
        if is_rolling && facts.rollout_deletes_available_pod(change) {
            let allowed = owner.count("/spec/strategy/rollingUpdate/maxUnavailable");
            let available = facts.api.count_pods(Record::is_available);
            require(available + allowed >= owner.replicas(), Promise::MaxUnavailable)?;
        }
        Ok(())
    }

    fn has_converged(&self, facts: &Facts) -> bool {
        let owner = facts.owner();
        facts.is_rolled_out(owner.replicas(), ["replicas", "updatedReplicas", "availableReplicas"])
            && facts.api.all(Kind::ReplicaSet).count() <= 1 + owner.count("/spec/revisionHistoryLimit")
    }
}
