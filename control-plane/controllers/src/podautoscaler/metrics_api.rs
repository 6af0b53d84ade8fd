//! What the APIs of metrics answer, read into thousandths. What cannot be read was not measured.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_apiserver::object;
use skiff_schema::Quantity;

/// Seconds that something was measured for where nobody says it.
const WINDOW: i64 = 60;

/// Something of a pod that was measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sample {
    /// In thousandths.
    pub(super) value: i64,
    /// In seconds since 1970.
    pub(super) time: i64,
    /// For how many seconds, up to that time.
    pub(super) window: i64,
}

/// By the names of pods.
pub(super) type Samples = BTreeMap<String, Sample>;

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}

/// What pods use of a resource, all containers together or one that is named.
pub(super) fn of_resource(list: &Value, resource: &str, container: &str) -> Samples {
    let pods = items(list).filter_map(|pod| {
        let containers = pod["containers"].as_array()?.iter();
        let counted = containers.filter(|one| container.is_empty() || one["name"] == container);
        let used = counted.map(|one| thousandths(&one["usage"][resource]));
        let value = used.reduce(|sum, more| Some(sum?.saturating_add(more?)))??;
        let sample = Sample {
            value,
            time: object::time(pod, "timestamp").unwrap_or(0),
            window: seconds(object::text(pod, "window")),
        };
        Some((object::text(pod, "metadata.name").to_owned(), sample))
    });
    pods.collect()
}

/// A metric of pods.
pub(super) fn of_pods(list: &Value) -> Samples {
    let pods = items(list).filter_map(|metric| {
        let sample = Sample {
            value: thousandths(&metric["value"])?,
            time: object::time(metric, "timestamp").unwrap_or(0),
            // The older version has a shorter name for it.
            window: metric["windowSeconds"].as_i64().or(metric["window"].as_i64()).unwrap_or(WINDOW),
        };
        Some((object::text(metric, "describedObject.name").to_owned(), sample))
    });
    pods.collect()
}

/// A metric of something else: all its values together.
pub(super) fn sum(list: &Value) -> i64 {
    items(list).filter_map(|metric| thousandths(&metric["value"])).fold(0, i64::saturating_add)
}

/// An amount in thousandths, a part of one counted as a whole.
pub(super) fn thousandths(amount: &Value) -> Option<i64> {
    let text = match amount {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => return None,
    };
    let nanos = text.parse::<Quantity>().ok()?.nanos();
    let rounded = nanos.saturating_add(999_999).div_euclid(1_000_000);
    Some(rounded.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
}

/// A span of time as Go writes it, `1m2.5s`, in seconds; a part of one counted as a whole.
fn seconds(span: &str) -> i64 {
    let (mut total, mut rest) = (0.0, span);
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
    use serde_json::json;

    use super::*;

    #[test]
    fn what_containers_use_counts_together_or_alone() {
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
        let values = |samples: Samples| samples.into_iter().map(|(name, sample)| (name, sample.value));
        let values =
            |resource, container| values(of_resource(&list, resource, container)).collect::<Vec<_>>();
        assert_eq!(values("cpu", ""), [("a".to_owned(), 101)], "of what is known in part nothing is known");
        assert_eq!(values("cpu", "c"), [("a".to_owned(), 100), ("b".to_owned(), 1000)]);
        assert_eq!(values("memory", "d"), [("a".to_owned(), 2_048_000)]);
        let sample = of_resource(&list, "cpu", "d")["a"];
        assert_eq!(sample, Sample { value: 1, time: 100, window: 18 });
    }

    #[test]
    fn both_versions_of_metrics_are_read() {
        let metric =
            |name: &str, field: &str| json!({ "describedObject": { "name": name }, "value": "5", field: 30 });
        let list =
            json!({ "items": [metric("a", "windowSeconds"), metric("b", "window"), metric("c", "x")] });
        let windows: Vec<i64> = of_pods(&list).values().map(|sample| sample.window).collect();
        assert_eq!((windows, sum(&list)), (vec![30, 30, 60], 15_000));
        let endless = json!({ "items": [{ "value": "9E" }, { "value": "9E" }, { "value": "x" }, 7] });
        assert_eq!(sum(&endless), i64::MAX);
    }

    #[test]
    fn numbers_are_rounded_up() {
        let cases = [("1", 1000), ("1m", 1), ("1n", 1), ("-1500u", -1), ("1Ki", 1_024_000)];
        for (text, expected) in cases {
            assert_eq!(thousandths(&text.into()), Some(expected), "{text}");
        }
        assert_eq!((thousandths(&json!(3)), thousandths(&json!("x"))), (Some(3000), None));
        let spans =
            [("30s", 30), ("1m0s", 60), ("1h1m1.5s", 3662), ("500ms", 1), ("", 0), ("s", 0), ("5µs", 0)];
        for (text, expected) in spans {
            assert_eq!(seconds(text), expected, "{text}");
        }
    }
}
