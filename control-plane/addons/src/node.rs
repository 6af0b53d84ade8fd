//! What the controllers here read of a Node, which is far cheaper to decode than the whole.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use skiff_kube::Cached;
use skiff_kube::core::{Node, NodeAddress};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct PartialNode {
    metadata: Metadata,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    addresses: Option<Vec<NodeAddress>>,
    conditions: Option<Vec<Condition>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

impl PartialNode {
    /// A Node that cannot be decoded has no addresses, and holds up no other.
    pub(crate) fn of(node: &Cached<Node>) -> PartialNode {
        node.project().unwrap_or_default()
    }

    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.annotations.get(key).map(String::as_str)
    }

    pub(crate) fn is_ready(&self) -> bool {
        let mut conditions = self.status.conditions.iter().flatten();
        conditions.any(|condition| condition.r#type == "Ready" && condition.status == "True")
    }

    /// Its valid addresses of a type, such as `InternalIP`.
    pub(crate) fn addresses(&self, kind: &str) -> Vec<IpAddr> {
        let addresses = self.status.addresses.iter().flatten().filter(|address| address.type_ == kind);
        addresses
            .filter_map(|address| address.address.parse::<IpAddr>().ok())
            .map(|address| address.to_canonical())
            .collect()
    }
}
