//! A StatefulSet with one claim for each pod.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_kube::cache::RawObject;
use skiff_test_support::Rng;

use super::{Action, Facts, IMAGES, NAME, Promise, Verdict, Workload, require, rollout_or_mix};
use crate::cluster::workload;
use crate::simulation::cache::Cache;
use crate::simulation::kubelet::lacks_claim;
use crate::simulation::record::{Change, Kind, Record};

#[derive(Default)]
pub(super) struct StatefulSet {
    /// Every `replicas` that it has had, since a reconcile may still act on an earlier one.
    sizes: BTreeSet<usize>,
    /// The UIDs of the claims that may go.
    released: BTreeSet<String>,
}

/// Of a pod or a claim.
fn ordinal(object: &Record) -> usize {
    object.name.rsplit('-').next().unwrap().parse().unwrap()
}

fn is_ordered(set: &Record) -> bool {
    set.value["spec"]["podManagementPolicy"] == "OrderedReady"
}

fn is_owned_by_pod(claim: &Record) -> bool {
    claim.controller().is_some_and(|owner| owner.kind == "Pod")
}

impl Workload for StatefulSet {
    fn object(&self, rng: &mut Rng) -> Value {
        let mut object = workload(NAME, IMAGES[0]);
        let spec = &mut object["spec"];
        spec["replicas"] = rng.between(2, 4).into();
        spec["podManagementPolicy"] = json!(rng.pick(&["OrderedReady", "OrderedReady", "Parallel"]));
        spec["persistentVolumeClaimRetentionPolicy"] = json!({
            "whenScaled": rng.pick(&["Delete", "Delete", "Retain"]),
            "whenDeleted": rng.pick(&["Delete", "Retain"]),
        });
        let claim =
            json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
        spec["volumeClaimTemplates"] = json!([{ "metadata": { "name": "data" }, "spec": claim }]);
        object
    }

    fn actions(&self, rng: &mut Rng) -> Vec<Action> {
        let [shrink, scale] = [2, 4].map(|most| Action::Set("replicas", rng.between(0, most).into()));
        match rng.chance(40) {
            // A drain during a scale-down, which the user then thinks better of.
            true => vec![Action::FailProbe, shrink, Action::EvictPod, scale],
            false => {
                rollout_or_mix(rng, &[shrink, scale, Action::EvictPod, Action::FailPod, Action::FailProbe])
            }
        }
    }

    /// A scale-down may proceed once the controller can have seen all remaining replicas available.
    fn observe_pod_cache(&mut self, facts: &Facts, pods: &Cache) {
        let (set, Some(&size)) = (facts.owner(), self.sizes.first()) else { return };
        let is_available =
            |ordinal| pods.record(&format!("{NAME}-{ordinal}")).is_some_and(|pod| pod.is_available());
        if set.value["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete"
            && (!is_ordered(&set) || (0..size).all(is_available))
        {
            let condemned = facts.api.all(Kind::PersistentVolumeClaim).filter(|claim| ordinal(claim) >= size);
            self.released.extend(condemned.map(|claim| claim.uid.clone()));
        }
    }

    fn check(&mut self, facts: &Facts, change: &Change) -> Verdict {
        let (set, object) = (facts.owner(), change.object());
        self.sizes.insert(set.replicas());
        if object.kind == Kind::PersistentVolumeClaim {
            let is_given_up = change.new.is_none() || object.deleting || is_owned_by_pod(object);
            require(!is_given_up || self.released.contains(&object.uid), Promise::ClaimIsKept)?;
        }
        // Its name keeps a second pod out only as long as a pod that runs is not deleted by force.
        if object.kind == Kind::Pod && change.new.is_none() {
            require(object.is_terminal(), Promise::OnePod)?;
        }
        if let Some(new) = change.created_pod() {
            require(self.sizes.last() > Some(&ordinal(new)), Promise::NoSurplusPod)?;
            let below = facts.api.count_pods(|pod| pod.is_available() && ordinal(pod) < ordinal(new));
            require(!facts.is_undisturbed || !is_ordered(&set) || below == ordinal(new), Promise::Order)?;
        }
        if facts.rollout_deletes_available_pod(change) {
            require(
                facts.api.count_pods(Record::is_available) + 1 >= set.replicas(),
                Promise::MaxUnavailable,
            )?;
        }
        Ok(())
    }

    fn has_converged(&self, facts: &Facts) -> bool {
        let replicas = facts.owner().replicas();
        facts.is_rolled_out(replicas, ["replicas", "updatedReplicas", "availableReplicas"])
            && facts.api.all(Kind::Pod).all(|pod| ordinal(pod) < replicas && !lacks_claim(&facts.api, pod))
    }
}
