//! A Job whose pods succeed unless they are disturbed.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_kube::cache::RawObject;
use skiff_test_support::Rng;

use super::{Action, Facts, IMAGES, NAME, Promise, Verdict, Workload, require};
use crate::cluster::{condition, template};
use crate::simulation::record::{Change, Kind, Record};

#[derive(Default)]
pub(super) struct Job {
    most_parallelism: usize,
    /// The indexes that have succeeded or, without indexes, the UIDs of the pods.
    succeeded: BTreeSet<String>,
    /// The UIDs of the pods that have failed or were deleted.
    failed: BTreeSet<String>,
}

fn index(pod: &Record) -> Option<&str> {
    pod.label("batch.kubernetes.io/job-completion-index")
}

impl Workload for Job {
    fn object(&self, rng: &mut Rng) -> Value {
        let mut spec = json!({
            "completions": rng.between(2, 5),
            "parallelism": rng.between(1, 3),
            "completionMode": rng.pick(&["Indexed", "Indexed", "NonIndexed"]),
            "podReplacementPolicy": rng.pick(&["Failed", "TerminatingOrFailed"]),
            "backoffLimit": 100,
            "template": template(NAME, IMAGES[0]),
        });
        spec["template"]["spec"]["restartPolicy"] = "Never".into();
        if spec["completionMode"] == "Indexed" && rng.chance(30) {
            spec["backoffLimitPerIndex"] = 100.into();
        }
        json!({ "metadata": { "name": NAME }, "spec": spec })
    }

    fn actions(&self, rng: &mut Rng) -> Vec<Action> {
        let scale = Action::Set("parallelism", rng.between(1, 3).into());
        let [suspend, resume] = [true, false].map(|value| Action::Set("suspend", value.into()));
        let choices = [scale, suspend, resume.clone(), Action::EvictPod, Action::EvictPod, Action::FailPod];
        (0..rng.between(1, 5)).map(|_| rng.pick(&choices).clone()).chain([resume]).collect()
    }

    fn check(&mut self, facts: &Facts, change: &Change) -> Verdict {
        let (job, object) = (facts.owner(), change.object());
        self.most_parallelism = self.most_parallelism.max(job.count("/spec/parallelism"));
        if object.phase() == "Succeeded" {
            self.succeeded.insert(index(object).unwrap_or(&object.uid).to_owned());
        } else if object.kind == Kind::Pod && !object.is_active() {
            self.failed.insert(object.uid.clone());
        }
        if let Some(new) = change.created_pod() {
            let awaits_termination = job.value["spec"]["podReplacementPolicy"] == "Failed";
            let runs = |pod: &Record| pod.is_active() || awaits_termination && !pod.is_terminal();
            require(facts.api.count_pods(runs) <= self.most_parallelism, Promise::NoSurplusPod)?;
            let rivals = facts.api.count_pods(|pod| runs(pod) && index(pod) == index(new));
            require(index(new).is_none() || rivals <= 1, Promise::OnePod)?;
        }
        require(job.count("/status/succeeded") <= self.succeeded.len(), Promise::CountedOnce)?;
        require(job.count("/status/failed") <= self.failed.len(), Promise::CountedOnce)
    }

    fn has_converged(&self, facts: &Facts) -> bool {
        let job = facts.owner();
        let is_done = |pod: &Record| pod.is_terminal() && pod.value["metadata"]["finalizers"][0].is_null();
        condition(&job.value, "Complete")["status"] == "True"
            && job.count("/status/succeeded") >= job.count("/spec/completions")
            && facts.api.all(Kind::Pod).all(|pod| is_done(pod))
    }
}
