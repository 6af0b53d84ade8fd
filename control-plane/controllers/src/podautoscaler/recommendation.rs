//! What all metrics of an autoscaler say together, about pods that are its own.

use std::sync::Arc;

use futures::future::join_all;
use serde_json::{Value, json};
use skiff_apiserver::selector::LabelSelector;
use skiff_apiserver::storage::Stored;

use super::metric_source::{Advice, Subject};
use super::replica_calculator::Tolerance;
use super::scale::Scale;
use super::{Autoscalers, say};
use crate::key::Key;
use crate::work::Work;

impl Autoscalers {
    /// What is known of each metric, and what they say together: that which wants the most pods
    /// counts.
    pub(super) async fn consult(
        &self,
        work: &Work,
        key: &Key,
        scaler: &mut Value,
        scale: &Scale,
        tolerance: Tolerance,
    ) -> (Value, Option<Advice>) {
        let pods = match self.pods_of(work, key, scaler, &scale.selector) {
            Ok(pods) => pods,
            Err(why) => {
                work.warn(scaler, "FailedComputeMetricsReplicas", why);
                return (Value::Null, None);
            }
        };
        let subject = Subject {
            figures: &*self.figures,
            client: &work.client,
            namespace: &key.namespace,
            selector: &scale.selector,
            pods: &pods,
            wanted: scale.wanted,
            has: scale.has,
            tolerance,
        };
        let metrics = scaler["spec"]["metrics"].as_array().cloned().unwrap_or_default();
        let (mut known, mut most, mut failures) = (Vec::new(), None::<Advice>, Vec::new());
        for answer in join_all(metrics.iter().map(|metric| subject.advice(metric))).await {
            match answer {
                Ok(advice) => {
                    known.push(advice.status.clone());
                    if most.as_ref().is_none_or(|most| advice.replicas > most.replicas) {
                        most = Some(advice);
                    }
                }
                Err(failure) => {
                    // Each has its place.
                    known.push(json!({ "type": "" }));
                    work.warn(scaler, failure.reason, failure.why.as_str());
                    failures.push(failure);
                }
            }
        }
        // One that says nothing may want more pods than all others.
        let is_safe = most.as_ref().is_some_and(|most| most.replicas >= scale.wanted);
        if let Some(first) = failures.first().filter(|_| !is_safe) {
            let message = format!("the HPA was unable to compute the replica count: {}", first.why);
            say(scaler, "ScalingActive", false, first.reason, &message);
            let (bad, all) = (failures.len(), metrics.len());
            let message =
                format!("invalid metrics ({bad} invalid out of {all}), first error is: {}", first.whole);
            work.warn(scaler, "FailedComputeMetricsReplicas", message);
            return (known.into(), None);
        }
        if let Some(most) = &most {
            let message =
                format!("the HPA was able to successfully calculate a replica count from {}", most.name);
            say(scaler, "ScalingActive", true, "ValidMetricFound", &message);
        }
        (known.into(), most)
    }

    /// The pods that a selector finds, unless another autoscaler has any of them too.
    fn pods_of(
        &self,
        work: &Work,
        key: &Key,
        scaler: &mut Value,
        selector: &str,
    ) -> Result<Vec<Value>, String> {
        if selector.is_empty() {
            let why = "selector is required";
            work.warn(scaler, "SelectorRequired", why);
            let message = "the HPA target's scale is missing a selector";
            say(scaler, "ScalingActive", false, "InvalidSelector", message);
            return Err(why.to_owned());
        }
        let mut refuse = |reason, why: String| {
            work.warn(scaler, reason, why.as_str());
            say(scaler, "ScalingActive", false, reason, &why);
            Err(why)
        };
        let parsed: LabelSelector = match selector.parse() {
            Ok(parsed) => parsed,
            Err(error) => {
                let why = format!(
                    "couldn't convert selector into a corresponding internal selector object: {error}"
                );
                return refuse("InvalidSelector", why);
            }
        };
        let mut pods = self.pods.within(&key.namespace);
        pods.retain(|pod| parsed.matches(|label| pod.label(label)));
        self.remember(key, |known| known.selector = Some(parsed));
        let owners = self.owners(&key.namespace, &pods);
        if owners.len() > 1 {
            let owners = owners.join(" ");
            let why = format!("pods by selector {selector} are controlled by multiple HPAs: [{owners}]");
            return refuse("AmbiguousSelector", why);
        }
        pods.iter().map(|pod| pod.value().map_err(|error| error.to_string())).collect()
    }

    /// The autoscalers that have any of some pods.
    fn owners(&self, namespace: &str, pods: &[Arc<Stored>]) -> Vec<String> {
        let finds =
            |selector: &LabelSelector| pods.iter().any(|pod| selector.matches(|label| pod.label(label)));
        let known = self.known.lock();
        let owners = known
            .iter()
            .filter(|(key, known)| key.namespace == namespace && known.selector.as_ref().is_some_and(finds))
            // Where changes could not be followed for a while, one may have gone unseen.
            .filter(|(key, _)| self.scalers.get(key).is_some());
        let mut owners: Vec<String> = owners.map(|(key, _)| key.to_string()).collect();
        owners.sort();
        owners
    }
}
