//! The API's kinds in protobuf, which `kubectl top` and client-go prefer. Only the fields that are ever set.
//!
//! Upstream: `generated.proto` of `k8s.io/metrics/pkg/apis/metrics/v1beta1`.

use std::collections::BTreeMap;

use prost::Message;
use skiff_kube::meta;

use crate::types::{self, Resources, Window};

#[derive(Message)]
pub(crate) struct NodeMetrics {
    #[prost(message, required, tag = "1")]
    metadata: ObjectMeta,
    #[prost(message, required, tag = "2")]
    timestamp: Time,
    #[prost(message, required, tag = "3")]
    window: Duration,
    #[prost(btree_map = "string, message", tag = "4")]
    usage: BTreeMap<String, Quantity>,
}

#[derive(Message)]
pub(crate) struct PodMetrics {
    #[prost(message, required, tag = "1")]
    metadata: ObjectMeta,
    #[prost(message, required, tag = "2")]
    timestamp: Time,
    #[prost(message, required, tag = "3")]
    window: Duration,
    #[prost(message, repeated, tag = "4")]
    containers: Vec<ContainerMetrics>,
}

#[derive(Message)]
struct ContainerMetrics {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(btree_map = "string, message", tag = "2")]
    usage: BTreeMap<String, Quantity>,
}

#[derive(Message)]
struct ObjectMeta {
    #[prost(string, optional, tag = "1")]
    name: Option<String>,
    #[prost(string, optional, tag = "3")]
    namespace: Option<String>,
    #[prost(message, optional, tag = "8")]
    creation_timestamp: Option<Time>,
    #[prost(btree_map = "string, string", tag = "11")]
    labels: BTreeMap<String, String>,
}

#[derive(Message)]
struct Time {
    #[prost(int64, tag = "1")]
    seconds: i64,
}

#[derive(Message)]
struct Duration {
    #[prost(int64, tag = "1")]
    nanos: i64,
}

#[derive(Message, PartialEq)]
struct Quantity {
    #[prost(string, tag = "1")]
    string: String,
}

impl From<&meta::ObjectMeta> for ObjectMeta {
    fn from(metadata: &meta::ObjectMeta) -> ObjectMeta {
        ObjectMeta {
            name: metadata.name.clone(),
            namespace: metadata.namespace.clone(),
            creation_timestamp: metadata.creation_timestamp.as_ref().map(Time::from),
            labels: metadata.labels.clone().unwrap_or_default(),
        }
    }
}

impl From<&meta::Time> for Time {
    fn from(time: &meta::Time) -> Time {
        Time { seconds: time.0.as_second() }
    }
}

impl From<Window> for Duration {
    fn from(window: Window) -> Duration {
        Duration { nanos: window.millis.saturating_mul(1_000_000) }
    }
}

fn resource_list(usage: Resources) -> BTreeMap<String, Quantity> {
    let entries = [("cpu", usage.cpu), ("memory", usage.memory)];
    entries.map(|(name, amount)| (name.to_owned(), Quantity { string: amount.to_string() })).into()
}

impl From<&types::NodeMetrics> for NodeMetrics {
    fn from(node: &types::NodeMetrics) -> NodeMetrics {
        NodeMetrics {
            metadata: (&node.metadata).into(),
            timestamp: (&node.timestamp).into(),
            window: node.window.into(),
            usage: resource_list(node.usage),
        }
    }
}

impl From<&types::PodMetrics> for PodMetrics {
    fn from(pod: &types::PodMetrics) -> PodMetrics {
        let container = |container: &types::ContainerMetrics| ContainerMetrics {
            name: container.name.clone(),
            usage: resource_list(container.usage),
        };
        PodMetrics {
            metadata: (&pod.metadata).into(),
            timestamp: (&pod.timestamp).into(),
            window: pod.window.into(),
            containers: pod.containers.iter().map(container).collect(),
        }
    }
}
