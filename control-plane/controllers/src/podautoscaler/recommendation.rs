//! The replica count that all metrics of an HPA recommend together.
//!
//! Upstream: `computeReplicasForMetrics` and `validateAndParseSelector` of `pkg/controller/podautoscaler`.

use futures::future::join_all;
use skiff_apimachinery::selector::labels::{self, Requirement};
use skiff_kube::api::autoscaling::v2::{MetricSpec, MetricStatus, MetricTarget, ResourceMetricSource};
use skiff_kube::core::Pod;
use skiff_kube::labels::Selector;
use skiff_kube::{Cached, Object};

use super::error::SelectionError;
use super::metric_source::{MetricContext, Proposal};
use super::pods;
use super::replica_calculator::Tolerance;
use super::scale::ScaleTarget;
use super::{HpaSync, SCALING_ACTIVE};

const DEFAULT_CPU_UTILIZATION: i32 = 80;

/// For an HPA that was stored before the API server defaulted `spec.metrics`.
fn default_metric() -> MetricSpec {
    let target = MetricTarget {
        type_: "Utilization".to_owned(),
        average_utilization: Some(DEFAULT_CPU_UTILIZATION),
        ..MetricTarget::default()
    };
    let resource = Some(ResourceMetricSource { name: "cpu".to_owned(), target });
    MetricSpec { type_: "Resource".to_owned(), resource, ..MetricSpec::default() }
}

/// Each is fetched for all pods, at every sync.
const MAX_METRICS: usize = 64;

fn selects(selector: &[Requirement], pod: &Cached<Pod>) -> bool {
    selector.iter().all(|requirement| requirement.matches(pod.label(&requirement.key)))
}

impl HpaSync<'_> {
    /// Sets `status.currentMetrics`, and returns the proposal with the most replicas.
    pub(super) async fn recommend(&mut self, target: &ScaleTarget, tolerance: Tolerance) -> Option<Proposal> {
        if self.hpa.spec.metrics.as_ref().is_some_and(|metrics| metrics.len() > MAX_METRICS) {
            let message = format!("the HPA is beyond the limit of {MAX_METRICS} metrics");
            self.set_condition(SCALING_ACTIVE, false, "TooManyMetrics", &message);
            self.warning("TooManyMetrics", message);
            return None;
        }
        let pods =
            self.select_pods(target.selector()).inspect_err(|error| self.report_selection(error)).ok()?;
        let context = MetricContext {
            metrics_client: &*self.controller.metrics_client,
            client: &**self.context.client(),
            namespace: self.hpa.namespace(),
            target,
            pods: &pods,
            tolerance,
            config: &self.controller.config,
        };
        let metrics = self.hpa.spec.metrics.clone().filter(|metrics| !metrics.is_empty());
        let metrics = metrics.unwrap_or_else(|| vec![default_metric()]);
        let (mut statuses, mut highest, mut failures) = (Vec::new(), None::<Proposal>, Vec::new());
        for result in join_all(metrics.iter().map(|metric| context.propose(metric))).await {
            match result {
                Ok(proposal) => {
                    statuses.push(proposal.status.clone());
                    if highest.as_ref().is_none_or(|highest| proposal.replicas > highest.replicas) {
                        highest = Some(proposal);
                    }
                }
                Err(failure) => {
                    // Statuses keep the positions of their metrics.
                    statuses.push(MetricStatus::default());
                    self.warning(failure.reason, &failure.error);
                    failures.push(failure);
                }
            }
        }
        self.status.current_metrics = Some(statuses);
        // Never scale down while a metric fails: it might ask for more replicas than all others.
        let is_safe = highest.as_ref().is_some_and(|highest| highest.replicas >= target.spec_replicas());
        if let Some(first) = failures.first().filter(|_| !is_safe) {
            let message = format!("the HPA was unable to compute the replica count: {}", first.error);
            self.set_condition(SCALING_ACTIVE, false, first.reason, &message);
            let (invalid, all) = (failures.len(), metrics.len());
            let message = format!(
                "invalid metrics ({invalid} invalid out of {all}), first error is: {}{}",
                first.prefix, first.error
            );
            self.warning("FailedComputeMetricsReplicas", message);
            return None;
        }
        let highest = highest?;
        let message = format!(
            "the HPA was able to successfully calculate a replica count from {}",
            highest.metric_name
        );
        self.set_condition(SCALING_ACTIVE, true, "ValidMetricFound", &message);
        Some(highest)
    }

    /// The pods that a selector matches, unless another HPA selects any of them too.
    fn select_pods(&self, selector: &str) -> Result<Vec<Pod>, SelectionError> {
        if selector.is_empty() {
            return Err(SelectionError::Missing);
        }
        let requirements = labels::parse(selector)?;
        let parsed = Selector::from_requirements(requirements.clone());
        let pods = self.controller.pods.select(self.hpa.namespace(), &parsed);
        self.with_state(|state| state.selector = Some(requirements));
        let hpas = self.hpas_selecting(&pods);
        if hpas.len() > 1 {
            return Err(SelectionError::Ambiguous { selector: selector.to_owned(), hpas });
        }
        Ok(pods.iter().map(|pod| pod.decode().map(pods::trimmed)).collect::<Result<_, _>>()?)
    }

    fn report_selection(&mut self, error: &SelectionError) {
        let message = error.to_string();
        let reasons = match error {
            SelectionError::Missing => {
                Some(("SelectorRequired", "InvalidSelector", "the HPA target's scale is missing a selector"))
            }
            SelectionError::Invalid(_) => Some(("InvalidSelector", "InvalidSelector", &*message)),
            SelectionError::Ambiguous { .. } => Some(("AmbiguousSelector", "AmbiguousSelector", &*message)),
            SelectionError::Decode(_) => None,
        };
        if let Some((event_reason, condition_reason, condition_message)) = reasons {
            self.warning(event_reason, error);
            self.set_condition(SCALING_ACTIVE, false, condition_reason, condition_message);
        }
        self.warning("FailedComputeMetricsReplicas", error);
    }

    /// The keys of the HPAs that select any of these pods, sorted.
    fn hpas_selecting(&self, pods: &[Cached<Pod>]) -> Vec<String> {
        let selects_any = |selector: &[Requirement]| pods.iter().any(|pod| selects(selector, pod));
        let states = self.controller.states.lock();
        let selecting = states
            .iter()
            .filter(|(key, _)| key.namespace == self.hpa.namespace())
            .filter(|(_, state)| state.selector.as_deref().is_some_and(selects_any))
            // The deletion of an HPA is missed where it happens between a failed watch and the relist.
            .filter(|(key, _)| self.controller.hpas.get(key).is_some());
        let mut keys: Vec<String> = selecting.map(|(key, _)| key.to_string()).collect();
        keys.sort();
        keys
    }
}
