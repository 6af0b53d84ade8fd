//! The replica count that one metric of an HPA proposes, with its status.
//!
//! Upstream: `computeReplicasForMetric` and the `computeStatusFor…Metric` of `pkg/controller/podautoscaler`.

use skiff_kube::api::autoscaling::v2::{
    ContainerResourceMetricSource, ContainerResourceMetricStatus, ExternalMetricSource, ExternalMetricStatus,
    MetricIdentifier, MetricSpec, MetricStatus, MetricTarget, MetricValueStatus, ObjectMetricSource,
    ObjectMetricStatus, PodsMetricSource, PodsMetricStatus, ResourceMetricSource, ResourceMetricStatus,
};
use skiff_kube::core::Pod;
use skiff_kube::meta::LabelSelector;
use skiff_kube::{Loopback, Quantity, now_seconds, quantity};

use super::HpaConfig;
use super::error::MetricError;
use super::metrics_api::{self, milli_value};
use super::metrics_client::{self, MetricsClient};
use super::pods::{self, PodGroups};
use super::replica_calculator::{self, PodTarget, Tolerance};
use super::scale::{ScaleTarget, resource_for};

/// What the metrics of one HPA are evaluated against.
pub(super) struct MetricContext<'a> {
    pub(super) metrics_client: &'a dyn MetricsClient,
    pub(super) client: &'a dyn Loopback,
    pub(super) namespace: &'a str,
    pub(super) target: &'a ScaleTarget,
    /// The pods that the target selects.
    pub(super) pods: &'a [Pod],
    pub(super) tolerance: Tolerance,
    pub(super) config: &'a HpaConfig,
}

/// The replica count that a metric proposes.
pub(super) struct Proposal {
    pub(super) replicas: i32,
    /// How events and conditions name the metric.
    pub(super) metric_name: String,
    pub(super) status: MetricStatus,
}

/// Why a metric proposes nothing.
pub(super) struct Failure {
    /// The reason of its event and condition.
    pub(super) reason: &'static str,
    /// What names the metric before the error, in a message about all metrics.
    pub(super) prefix: String,
    pub(super) error: MetricError,
}

/// The replica count, the metric's name and its current value.
type Computed = Result<(i32, String, MetricValueStatus), MetricError>;

impl MetricContext<'_> {
    pub(super) async fn propose(&self, metric: &MetricSpec) -> Result<Proposal, Failure> {
        let metric = metric.clone();
        let mut status = MetricStatus { type_: metric.type_.clone(), ..MetricStatus::default() };
        let failed = |reason, prefix| move |error| Failure { reason, prefix, error };
        let (replicas, metric_name) = match metric.type_.as_str() {
            "Resource" => {
                let ResourceMetricSource { name, target } = metric.resource.unwrap_or_default();
                let failed = failed(
                    "FailedGetResourceMetric",
                    format!("failed to get {name} resource metric value: "),
                );
                let (replicas, metric_name, current) =
                    self.resource(&name, "", &target).await.map_err(failed)?;
                status.resource = Some(ResourceMetricStatus { name, current });
                (replicas, metric_name)
            }
            "ContainerResource" => {
                let ContainerResourceMetricSource { name, container, target } =
                    metric.container_resource.unwrap_or_default();
                let prefix = format!("failed to get {container} container metric value: ");
                let failed = failed("FailedGetContainerResourceMetric", prefix);
                let (replicas, metric_name, current) =
                    self.resource(&name, &container, &target).await.map_err(failed)?;
                status.container_resource = Some(ContainerResourceMetricStatus { name, container, current });
                (replicas, metric_name)
            }
            "Pods" => {
                let source = metric.pods.unwrap_or_default();
                let failed = failed("FailedGetPodsMetric", "failed to get pods metric value: ".to_owned());
                let (replicas, metric_name, current) = self.pods(&source).await.map_err(failed)?;
                status.pods = Some(PodsMetricStatus { metric: source.metric, current });
                (replicas, metric_name)
            }
            "Object" => {
                let source = metric.object.unwrap_or_default();
                let failed = failed("FailedGetObjectMetric", object_prefix(&source));
                let (replicas, metric_name, current) = self.object(&source).await.map_err(failed)?;
                let ObjectMetricSource { metric, described_object, .. } = source;
                status.object = Some(ObjectMetricStatus { metric, described_object, current });
                (replicas, metric_name)
            }
            "External" => {
                let source = metric.external.unwrap_or_default();
                let failed = failed("FailedGetExternalMetric", external_prefix(&source));
                let (replicas, metric_name, current) = self.external(&source).await.map_err(failed)?;
                status.external = Some(ExternalMetricStatus { metric: source.metric, current });
                (replicas, metric_name)
            }
            _ => {
                return Err(failed("InvalidMetricSourceType", String::new())(MetricError::UnknownType(
                    metric.type_,
                )));
            }
        };
        Ok(Proposal { replicas, metric_name, status })
    }

    /// `container` is empty for a metric of whole pods.
    async fn resource(&self, resource: &str, container: &str, target: &MetricTarget) -> Computed {
        let average = target.average_value.as_ref().and_then(milli_value);
        if average.is_none() && target.average_utilization.is_none() {
            return Err(MetricError::NoResourceTarget);
        }
        let calculation = async {
            let list =
                metrics_client::resource_metrics(self.metrics_client, self.namespace, self.target.selector());
            let list = list.await.map_err(|source| MetricError::Fetch {
                metric: format!("metrics for resource {resource}"),
                source,
            })?;
            let metrics = metrics_api::resource_usage(&list, resource, container);
            let groups = PodGroups::new(self.pods, &metrics, resource, now_seconds(), self.config)?;
            let target = match average {
                Some(average) => PodTarget::AverageValue(average),
                None => PodTarget::Utilization {
                    percent: target.average_utilization.unwrap_or(0).into(),
                    requests: pods::requests(self.pods, resource, container)?,
                },
            };
            replica_calculator::from_pod_metrics(self.target.spec_replicas(), &target, self.tolerance, groups)
        };
        let calculation = calculation.await.map_err(|source| MetricError::Resource {
            resource: resource.to_owned(),
            measure: if average.is_some() { "usage" } else { "utilization" },
            source: Box::new(source),
        })?;
        let name = match (calculation.utilization, container) {
            (None, _) => format!("{resource} resource"),
            (Some(_), "") => format!("{resource} resource utilization (percentage of request)"),
            (Some(_), _) => format!("{resource} container resource utilization (percentage of request)"),
        };
        let current = MetricValueStatus {
            average_value: Some(to_quantity(resource, calculation.average)),
            average_utilization: calculation.utilization,
            value: None,
        };
        Ok((calculation.replicas, name, current))
    }

    async fn pods(&self, PodsMetricSource { metric, target }: &PodsMetricSource) -> Computed {
        let list =
            metrics_client::pods_metric(self.metrics_client, self.namespace, self.target.selector(), metric);
        let failed = |source| MetricError::Fetch { metric: format!("metric {}", metric.name), source };
        let metrics = metrics_api::pod_values(&list.await.map_err(failed)?);
        let groups = PodGroups::new(self.pods, &metrics, "", now_seconds(), self.config)?;
        let target =
            PodTarget::AverageValue(target.average_value.as_ref().and_then(milli_value).unwrap_or(0));
        let calculation = replica_calculator::from_pod_metrics(
            self.target.spec_replicas(),
            &target,
            self.tolerance,
            groups,
        )?;
        Ok((calculation.replicas, format!("pods metric {}", metric.name), average_value(calculation.average)))
    }

    async fn object(&self, source: &ObjectMetricSource) -> Computed {
        let ObjectMetricSource { metric, target, described_object: object } = source;
        let failed = |source| MetricError::Fetch {
            metric: format!("metric {} on {} {}/{}", metric.name, object.kind, self.namespace, object.name),
            source,
        };
        let resource =
            resource_for(self.client, object).map_err(|error| failed(error.into()))?.qualified_name();
        let list = metrics_client::object_metric(
            self.metrics_client,
            self.namespace,
            &resource,
            &object.name,
            metric,
        );
        let value = list.await.and_then(|list| metrics_api::sum(&list)).map_err(failed)?;
        let is_average = target.type_ == "AverageValue";
        let (replicas, current) = self.single_value("object", value, target, is_average)?;
        let name = if is_average {
            external_name(metric)
        } else {
            format!("{} metric {}", object.kind, metric.name)
        };
        Ok((replicas, name, current))
    }

    async fn external(&self, ExternalMetricSource { metric, target }: &ExternalMetricSource) -> Computed {
        let list = metrics_client::external_metric(self.metrics_client, self.namespace, metric).await;
        let value = list.and_then(|list| metrics_api::sum(&list)).map_err(|source| {
            let selector = go_string(metric.selector.as_ref());
            MetricError::Fetch {
                metric: format!("external metric {}/{}/{selector}", self.namespace, metric.name),
                source,
            }
        })?;
        let (replicas, current) =
            self.single_value("external", value, target, target.average_value.is_some())?;
        Ok((replicas, external_name(metric), current))
    }

    /// For a metric with one value for all pods.
    fn single_value(
        &self,
        source: &'static str,
        value: i64,
        target: &MetricTarget,
        is_average: bool,
    ) -> Result<(i32, MetricValueStatus), MetricError> {
        let target = if is_average { &target.average_value } else { &target.value };
        let target = target.as_ref().and_then(milli_value).ok_or(MetricError::NoValueTarget(source))?;
        if is_average {
            let (replicas, average) = replica_calculator::from_value_per_pod(
                self.target.status_replicas(),
                value,
                target,
                self.tolerance,
            );
            return Ok((replicas, average_value(average)));
        }
        let ready = pods::ready_count(self.pods)?;
        let replicas =
            replica_calculator::from_value(self.target.spec_replicas(), value, target, self.tolerance, ready);
        Ok((
            replicas,
            MetricValueStatus { value: Some(quantity::from_milli(value)), ..MetricValueStatus::default() },
        ))
    }
}

fn object_prefix(source: &ObjectMetricSource) -> String {
    match source.target.average_value {
        Some(_) => {
            format!("failed to get object metric value: failed to get {} object metric: ", source.metric.name)
        }
        None => "failed to get object metric value: ".to_owned(),
    }
}

fn external_prefix(source: &ExternalMetricSource) -> String {
    let name = &source.metric.name;
    match source.target.average_value {
        Some(_) => {
            format!("failed to get {name} external metric value: failed to get {name} external metric: ")
        }
        None => format!("failed to get {name} external metric value: failed to get external metric {name}: "),
    }
}

fn average_value(milli: i64) -> MetricValueStatus {
    MetricValueStatus { average_value: Some(quantity::from_milli(milli)), ..MetricValueStatus::default() }
}

/// Only memory gets binary suffixes.
fn to_quantity(resource: &str, milli: i64) -> Quantity {
    match resource {
        "memory" => quantity::from_nanos(resource, i128::from(milli) * 1_000_000),
        _ => quantity::from_milli(milli),
    }
}

fn external_name(metric: &MetricIdentifier) -> String {
    format!("external metric {}({})", metric.name, go_string(metric.selector.as_ref()))
}

/// A selector as Go prints it, which some tools look for in messages.
fn go_string(selector: Option<&LabelSelector>) -> String {
    let Some(selector) = selector else { return "nil".to_owned() };
    let labels = selector.match_labels.iter().flatten().map(|(key, value)| format!("{key}: {value},"));
    let expressions = selector.match_expressions.iter().flatten().map(|expression| {
        let (key, operator) = (&expression.key, &expression.operator);
        let values = expression.values.as_deref().unwrap_or_default().join(" ");
        format!("LabelSelectorRequirement{{Key:{key},Operator:{operator},Values:[{values}],}},")
    });
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{}}},\
         MatchExpressions:[]LabelSelectorRequirement{{{}}},}}",
        labels.collect::<String>(),
        expressions.collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn quantities_and_selectors_are_formatted_as_upstream_does() {
        assert_eq!([to_quantity("cpu", 250).0, to_quantity("cpu", 2000).0], ["250m", "2"]);
        assert_eq!(to_quantity("memory", 71_421_952_000).0, "69748Ki");
        assert_eq!(go_string(None), "nil");
        let selector = json!({
            "matchLabels": { "b": "2", "a": "1" },
            "matchExpressions": [{ "key": "k", "operator": "In", "values": ["x", "y"] }],
        });
        assert_eq!(
            go_string(Some(&from_value(selector).unwrap())),
            "&LabelSelector{MatchLabels:map[string]string{a: 1,b: 2,},MatchExpressions:[]LabelSelectorRequirement{\
             LabelSelectorRequirement{Key:k,Operator:In,Values:[x y],},},}"
        );
    }
}
