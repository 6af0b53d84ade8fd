//! The responses of the metrics APIs, read into milli-units. An item that cannot be decoded counts as missing.
//!
//! Upstream: the types of `k8s.io/metrics`, and `pkg/controller/podautoscaler/metrics`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skiff_kube::jiff::Timestamp;
use skiff_kube::{Quantity, ResourceList, quantity};

use super::error::FetchError;

/// The window of a custom metric that states none.
const DEFAULT_WINDOW_SECONDS: i64 = 60;

/// The items of a response; `None` for each that cannot be decoded.
#[derive(Debug)]
pub(super) struct MetricList<T>(Vec<Option<T>>);

impl<T: DeserializeOwned> MetricList<T> {
    pub(super) fn decode(response: &Value) -> Self {
        #[derive(Deserialize)]
        struct List {
            items: Vec<Value>,
        }
        let items = List::deserialize(response).map(|list| list.items).unwrap_or_default();
        MetricList(items.into_iter().map(|item| T::deserialize(item).ok()).collect())
    }

    /// The number of items, the undecodable included.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    fn items(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flatten()
    }
}

/// `PodMetrics` of `metrics.k8s.io`.
#[derive(Debug, Deserialize)]
pub(super) struct PodMetrics {
    metadata: Named,
    timestamp: Option<String>,
    window: Option<String>,
    containers: Vec<ContainerMetrics>,
}

#[derive(Debug, Deserialize)]
struct ContainerMetrics {
    name: Option<String>,
    usage: Option<ResourceList>,
}

/// `MetricValue` of `custom.metrics.k8s.io`, or `ExternalMetricValue` of `external.metrics.k8s.io`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct MetricValue {
    described_object: Option<Named>,
    timestamp: Option<String>,
    window_seconds: Option<i64>,
    /// The name of `windowSeconds` in v1beta1.
    window: Option<i64>,
    value: Quantity,
}

#[derive(Debug, Deserialize)]
struct Named {
    #[serde(default)]
    name: String,
}

/// One metric of one pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PodMetric {
    /// In milli-units.
    pub(super) value: i64,
    /// The Unix time at which the window ends.
    pub(super) timestamp: i64,
    /// In seconds.
    pub(super) window: i64,
}

/// One metric, by pod name.
pub(super) type PodMetricsInfo = BTreeMap<String, PodMetric>;

/// Each pod's usage of a resource: that of one container, or the sum of all if `container` is empty.
pub(super) fn resource_usage(
    list: &MetricList<PodMetrics>,
    resource: &str,
    container: &str,
) -> PodMetricsInfo {
    let pods = list.items().filter_map(|pod| {
        let containers = pod.containers.iter();
        let selected =
            containers.filter(|one| container.is_empty() || one.name.as_deref() == Some(container));
        let usages = selected.map(|one| milli_value(one.usage.as_ref()?.get(resource)?));
        let metric = PodMetric {
            value: usages.reduce(|sum, usage| Some(sum?.saturating_add(usage?)))??,
            timestamp: unix_time(pod.timestamp.as_deref()),
            window: pod.window.as_deref().map_or(0, duration_seconds),
        };
        Some((pod.metadata.name.clone(), metric))
    });
    pods.collect()
}

/// Each pod's value of a custom metric.
pub(super) fn pod_values(list: &MetricList<MetricValue>) -> PodMetricsInfo {
    let pods = list.items().filter_map(|item| {
        let metric = PodMetric {
            value: milli_value(&item.value)?,
            timestamp: unix_time(item.timestamp.as_deref()),
            window: item.window_seconds.or(item.window).unwrap_or(DEFAULT_WINDOW_SECONDS),
        };
        Some((item.described_object.as_ref()?.name.clone(), metric))
    });
    pods.collect()
}

/// The sum of the values of an object or external metric. Without one of them it would be too low, and scale down.
pub(super) fn sum(list: &MetricList<MetricValue>) -> Result<i64, FetchError> {
    let sum = list
        .0
        .iter()
        .try_fold(0i64, |sum, item| Some(sum.saturating_add(milli_value(&item.as_ref()?.value)?)));
    sum.ok_or(FetchError::InvalidValue)
}

/// A quantity in milli-units, rounded up; `None` if it is invalid.
pub(super) fn milli_value(value: &Quantity) -> Option<i64> {
    quantity::is_valid(value).then(|| quantity::milli_value(value))
}

/// The epoch for a timestamp that is missing or invalid.
fn unix_time(timestamp: Option<&str>) -> i64 {
    timestamp.and_then(|text| text.parse().ok()).map_or(0, Timestamp::as_second)
}

/// A Go duration such as `1m2.5s`, in seconds, rounded up.
fn duration_seconds(duration: &str) -> i64 {
    let (mut total, mut rest) = (0.0, duration);
    while let Some(end) = rest.find(char::is_alphabetic) {
        let (number, after) = rest.split_at(end);
        let (unit, next) = after.split_at(after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len()));
        let length = match unit {
            "h" => 3600.0,
            "m" => 60.0,
            "s" => 1.0,
            "ms" => 0.001,
            _ => 0.0,
        };
        total += number.parse::<f64>().unwrap_or(0.0) * length;
        rest = next;
    }
    total.ceil() as i64
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn usage_is_summed_over_all_containers_or_read_from_one() {
        let container =
            |name: &str, cpu: &str| json!({ "name": name, "usage": { "cpu": cpu, "memory": "2Ki" } });
        let pod = |name: &str, containers: Value| {
            let time = "1970-01-01T00:01:40Z";
            json!({ "metadata": { "name": name }, "timestamp": time, "window": "17.1s", "containers": containers })
        };
        let list = json!({ "items": [
            pod("a", json!([container("c", "100m"), container("d", "1001n")])),
            pod("b", json!([container("c", "1"), { "name": "e", "usage": {} }])),
            pod("c", json!([])),
        ] });
        let list = MetricList::decode(&list);
        let values = |metrics: PodMetricsInfo| metrics.into_iter().map(|(name, metric)| (name, metric.value));
        let values =
            |resource, container| values(resource_usage(&list, resource, container)).collect::<Vec<_>>();
        assert_eq!(values("cpu", ""), [("a".to_owned(), 101)], "a pod with partial metrics has none");
        assert_eq!(values("cpu", "c"), [("a".to_owned(), 100), ("b".to_owned(), 1000)]);
        assert_eq!(values("memory", "d"), [("a".to_owned(), 2_048_000)]);
        let metric = resource_usage(&list, "cpu", "d")["a"];
        assert_eq!(metric, PodMetric { value: 1, timestamp: 100, window: 18 });
    }

    #[test]
    fn both_versions_of_custom_metrics_are_read() {
        let metric =
            |name: &str, field: &str| json!({ "describedObject": { "name": name }, "value": "5", field: 30 });
        let list = MetricList::decode(
            &json!({ "items": [metric("a", "windowSeconds"), metric("b", "window"), metric("c", "x")] }),
        );
        let windows: Vec<i64> = pod_values(&list).values().map(|metric| metric.window).collect();
        assert_eq!((windows, sum(&list).unwrap()), (vec![30, 30, 60], 15_000));
        let huge = json!({ "items": [{ "value": "9E" }, { "value": "9E" }] });
        assert_eq!(sum(&MetricList::decode(&huge)).unwrap(), i64::MAX);
        for invalid in [json!({ "value": "NaN" }), json!({ "value": [] })] {
            assert!(sum(&MetricList::decode(&json!({ "items": [{ "value": "1" }, invalid] }))).is_err());
        }
    }

    #[test]
    fn quantities_and_durations_are_rounded_up() {
        let milli = |value: Value| milli_value(&from_value(value).unwrap());
        let cases = [("1", 1000), ("1m", 1), ("1n", 1), ("-1500u", -1), ("1Ki", 1_024_000)];
        for (text, expected) in cases {
            assert_eq!(milli(text.into()), Some(expected), "{text}");
        }
        assert_eq!((milli(json!(3)), milli(json!("x"))), (Some(3000), None));
        let durations =
            [("30s", 30), ("1m0s", 60), ("1h1m1.5s", 3662), ("500ms", 1), ("", 0), ("s", 0), ("5µs", 0)];
        for (text, expected) in durations {
            assert_eq!(duration_seconds(text), expected, "{text}");
        }
    }
}
