//! NodeMetrics and PodMetrics, with their JSON, Table cells and schemas.
//!
//! Upstream: `k8s.io/metrics/pkg/apis/metrics/v1beta1`.

use prost::Message;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use skiff_apimachinery::quantity::Quantity;
use skiff_kube::meta::{ObjectMeta, Time};

use crate::protobuf;
use crate::storage::Usage;

/// A kind of the API. It serializes without `apiVersion` and `kind`.
pub trait Metrics: Serialize + Send + Sync + 'static {
    /// Its name.
    const KIND: &str;
    /// The name of its resource.
    const PLURAL: &str;
    /// Whether it is namespace-scoped.
    const NAMESPACED: bool;
    /// The names and formats of its Table's columns, after the name.
    const COLUMNS: &[(&str, &str)] = &[("cpu", "quantity"), ("memory", "quantity"), ("Window", "duration")];

    /// Its OpenAPI v3 schema.
    fn schema() -> Value;
    /// A cell for each of [`Metrics::COLUMNS`].
    fn cells(&self) -> Vec<String>;
    /// Its protobuf message, without the envelope.
    fn to_protobuf(&self) -> Vec<u8>;
}

/// The CPU and memory usage of a node.
#[derive(Debug, Serialize)]
pub struct NodeMetrics {
    pub(crate) metadata: ObjectMeta,
    pub(crate) timestamp: Time,
    pub(crate) window: Window,
    pub(crate) usage: Resources,
}

/// The CPU and memory usage of a pod's containers.
#[derive(Debug, Serialize)]
pub struct PodMetrics {
    pub(crate) metadata: ObjectMeta,
    pub(crate) timestamp: Time,
    pub(crate) window: Window,
    pub(crate) containers: Vec<ContainerMetrics>,
}

#[derive(Debug, Serialize)]
pub(crate) struct ContainerMetrics {
    pub(crate) name: String,
    pub(crate) usage: Resources,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Resources {
    #[serde(serialize_with = "display")]
    pub(crate) cpu: Quantity,
    #[serde(serialize_with = "display")]
    pub(crate) memory: Quantity,
}

fn display<S: Serializer>(value: &impl std::fmt::Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

impl Resources {
    fn new(nano_cores: i128, nano_bytes: i128) -> Resources {
        Resources {
            cpu: Quantity::from_nanos(nano_cores),
            memory: Quantity::from_nanos(nano_bytes).in_binary(),
        }
    }

    fn of(usage: &Usage) -> Resources {
        Resources::new(usage.nano_cores.into(), i128::from(usage.memory_bytes) * 1_000_000_000)
    }

    fn cells(self, window: Window) -> Vec<String> {
        vec![self.cpu.to_string(), self.memory.to_string(), window.to_string()]
    }
}

/// A duration of less than an hour, written as Go writes it: `750ms`, `15.02s`, `1m0s`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    pub(crate) millis: i64,
}

impl std::fmt::Display for Window {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (minutes, millis) = (self.millis / 60_000, self.millis % 60_000);
        let seconds = millis as f64 / 1000.0;
        match (minutes, millis) {
            (0, 1..1000) => write!(f, "{millis}ms"),
            (0, _) => write!(f, "{seconds}s"),
            _ => write!(f, "{minutes}m{seconds}s"),
        }
    }
}

impl Serialize for Window {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        display(self, serializer)
    }
}

fn timestamp(usage: &Usage) -> Time {
    skiff_kube::time(usage.timestamp.as_second())
}

impl NodeMetrics {
    pub(crate) fn new(metadata: ObjectMeta, usage: &Usage) -> NodeMetrics {
        let window = Window { millis: usage.window_millis };
        NodeMetrics { metadata, timestamp: timestamp(usage), window, usage: Resources::of(usage) }
    }
}

impl PodMetrics {
    /// The timestamp and window are those of the container that was read first; `None` without containers.
    pub(crate) fn new(metadata: ObjectMeta, containers: Vec<(String, Usage)>) -> Option<PodMetrics> {
        let first = containers.iter().map(|(_, usage)| *usage).min_by_key(|usage| usage.timestamp)?;
        let container = |(name, usage)| ContainerMetrics { name, usage: Resources::of(&usage) };
        Some(PodMetrics {
            metadata,
            timestamp: timestamp(&first),
            window: Window { millis: first.window_millis },
            containers: containers.into_iter().map(container).collect(),
        })
    }
}

fn usage_schema() -> Value {
    json!({
        "type": "object",
        "description": "Quantities by resource: cpu is the average number of cores over the window, and memory the \
                        working set at its end.",
        "additionalProperties": { "type": "string" },
    })
}

fn schema(description: &str, field: &str, property: Value) -> Value {
    json!({
        "type": "object",
        "description": description,
        "required": ["timestamp", "window", field],
        "properties": {
            "timestamp": { "type": "string", "format": "date-time", "description": "When the window ended." },
            "window": { "type": "string", "description": "The duration that CPU usage is averaged over." },
            field: property,
        },
    })
}

impl Metrics for NodeMetrics {
    const KIND: &str = "NodeMetrics";
    const PLURAL: &str = "nodes";
    const NAMESPACED: bool = false;

    fn schema() -> Value {
        schema("The CPU and memory usage of a node.", "usage", usage_schema())
    }

    fn cells(&self) -> Vec<String> {
        self.usage.cells(self.window)
    }

    fn to_protobuf(&self) -> Vec<u8> {
        protobuf::NodeMetrics::from(self).encode_to_vec()
    }
}

impl Metrics for PodMetrics {
    const KIND: &str = "PodMetrics";
    const PLURAL: &str = "pods";
    const NAMESPACED: bool = true;

    fn schema() -> Value {
        let container = json!({
            "type": "object",
            "required": ["name", "usage"],
            "properties": {
                "name": { "type": "string", "description": "The container's name in the pod's spec." },
                "usage": usage_schema(),
            },
        });
        let containers =
            json!({ "type": "array", "description": "The running containers.", "items": container });
        schema("The CPU and memory usage of a pod's containers.", "containers", containers)
    }

    fn cells(&self) -> Vec<String> {
        let usages = || self.containers.iter().map(|container| container.usage);
        let cpu = usages().map(|usage| usage.cpu.nanos()).sum();
        Resources::new(cpu, usages().map(|usage| usage.memory.nanos()).sum()).cells(self.window)
    }

    fn to_protobuf(&self) -> Vec<u8> {
        protobuf::PodMetrics::from(self).encode_to_vec()
    }
}

#[cfg(test)]
mod tests {
    use skiff_kube::jiff::Timestamp;

    use super::*;

    #[test]
    fn a_pod_has_upstreams_formats() {
        let usage = |time, window_millis, nano_cores, memory_bytes| Usage {
            timestamp: Timestamp::from_millisecond(time).unwrap(),
            window_millis,
            nano_cores,
            memory_bytes,
        };
        let containers = vec![
            ("a".to_owned(), usage(62_000, 1000, 1_234_567, 3 << 20)),
            ("b".to_owned(), usage(61_900, 15_020, 0, 4096)),
        ];
        let pod = PodMetrics::new(ObjectMeta::default(), containers).unwrap();
        let expected = json!({
            "metadata": {}, "timestamp": "1970-01-01T00:01:01Z", "window": "15.02s",
            "containers": [
                { "name": "a", "usage": { "cpu": "1234567n", "memory": "3Mi" } },
                { "name": "b", "usage": { "cpu": "0", "memory": "4Ki" } },
            ],
        });
        assert_eq!(serde_json::to_value(&pod).unwrap(), expected);
        assert_eq!(pod.cells(), ["1234567n", "3076Ki", "15.02s"]);
    }

    #[test]
    fn windows_are_written_as_by_go() {
        for (millis, text) in
            [(750, "750ms"), (1000, "1s"), (1001, "1.001s"), (60_000, "1m0s"), (60_500, "1m0.5s")]
        {
            assert_eq!(Window { millis }.to_string(), text);
        }
    }
}
