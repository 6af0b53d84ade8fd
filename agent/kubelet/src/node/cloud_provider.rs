//! What a Node has from its cloud provider. K3s's own only copies what the node says of itself, so here the node
//! does that when it registers, and needs no taint meanwhile.
//!
//! K3s: `pkg/cloudprovider/instances.go` and `pkg/nodeconfig`. Upstream: `initialNode` and `nodestatus.NodeAddress`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::Value;
use sha2::{Digest, Sha256};
use skiff_kube::core::{Node, Taint};

use crate::Config;

const NAME: &str = "k3s";
const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";
const PROVIDED_NODE_IP: &str = "alpha.kubernetes.io/provided-node-ip";
const INSTANCE_TYPE: [&str; 2] = ["node.kubernetes.io/instance-type", "beta.kubernetes.io/instance-type"];

/// Whether another controller initializes the Node and owns its addresses.
pub(super) fn is_external(config: &Config) -> bool {
    config.external_cloud_provider && !config.embedded_cloud_provider
}

/// Names the flags that only an external provider would act on.
pub(super) fn warn_of_unused_flags(config: &Config) {
    if config.external_cloud_provider && config.embedded_cloud_provider {
        tracing::warn!(
            "--kubelet-arg cloud-provider has no effect unless the servers have --disable-cloud-controller"
        );
    }
    let is_foreign = |ip: &IpAddr| !ip.is_unspecified() && !config.node_ips.contains(ip);
    if !is_external(config) && config.provided_node_ips.iter().flatten().any(is_foreign) {
        tracing::warn!(
            "--kubelet-arg node-ip has no effect without an external cloud provider; use --node-ip"
        );
    }
}

/// The taints of a new Node.
pub(super) fn initial_taints(config: &Config) -> Vec<Taint> {
    let mut taints = config.taints.clone();
    if is_external(config) && !taints.iter().any(|taint| taint.key == UNINITIALIZED) {
        let (key, value, effect) = (UNINITIALIZED.into(), Some("true".into()), "NoSchedule".into());
        taints.push(Taint { key, value, effect, time_added: None });
    }
    taints
}

/// Updates a new or an existing Node. A providerID or instance type that it has stays.
pub(super) fn apply(config: &Config, node: &mut Node) {
    let embedded = config.embedded_cloud_provider;
    let id = &mut node.spec.get_or_insert_default().provider_id;
    if id.as_deref().is_none_or(str::is_empty) {
        *id =
            config.provider_id.clone().or_else(|| embedded.then(|| format!("{NAME}://{}", config.node_name)));
    }
    if embedded {
        let labels = node.metadata.labels.get_or_insert_default();
        let kind = INSTANCE_TYPE.iter().find_map(|key| labels.get(*key).cloned()).unwrap_or(NAME.to_owned());
        for key in INSTANCE_TYPE {
            labels.entry(key.to_owned()).or_insert_with(|| kind.clone());
        }
    }
    let all = node.metadata.annotations.get_or_insert_default();
    for (key, value) in annotations(config) {
        if value.is_empty() {
            all.remove(key)
        } else {
            all.insert(key.to_owned(), value)
        };
    }
}

/// An empty one is removed.
fn annotations(config: &Config) -> BTreeMap<&'static str, String> {
    let list = |ips: &[IpAddr]| {
        ips.iter().filter(|ip| !ip.is_unspecified()).map(ToString::to_string).collect::<Vec<_>>().join(",")
    };
    let mut all = BTreeMap::from([
        ("k3s.io/hostname", config.node_name.clone()),
        ("k3s.io/internal-ip", list(&config.node_ips)),
        ("k3s.io/external-ip", list(&config.external_ips)),
        ("k3s.io/internal-dns", config.internal_dns.join(",")),
        ("k3s.io/external-dns", config.external_dns.join(",")),
        (PROVIDED_NODE_IP, list(&config.node_ips)),
    ]);
    if !config.embedded_cloud_provider {
        all.values_mut().for_each(String::clear);
    }
    if is_external(config) {
        // Not every provider takes a pair of addresses.
        let single = Some(&config.node_ips).filter(|ips| ips.len() == 1);
        all.extend(config.provided_node_ips.as_ref().or(single).map(|ips| (PROVIDED_NODE_IP, list(ips))));
    }
    if !config.node_args.is_empty() {
        // The arguments include the settings from the environment.
        let (args, env) = (Value::from(config.node_args.clone()).to_string(), "{}".to_owned());
        let hash = base32(&Sha256::digest(format!("{args}{env}")));
        all.extend([("k3s.io/node-args", args), ("k3s.io/node-env", env), ("k3s.io/node-config-hash", hash)]);
    }
    all
}

/// RFC 4648, with padding.
fn base32(bytes: &[u8]) -> String {
    let bit = |at: usize| bytes.get(at / 8).map_or(0, |byte| usize::from(byte >> (7 - at % 8)) & 1);
    let digit = |first: usize| match first < bytes.len() * 8 {
        true => char::from(
            b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"[(first..first + 5).fold(0, |sum, at| sum * 2 + bit(at))],
        ),
        false => '=',
    };
    (0..bytes.len().next_multiple_of(5) * 8).step_by(5).map(digit).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skiff_kube::Object;

    use super::*;
    use crate::testing::object;

    fn config(embedded: bool) -> Config {
        let mut config = Config::new("n".to_owned(), vec!["10.0.0.1".parse().unwrap()]);
        config.embedded_cloud_provider = embedded;
        config.set_flag("cloud-provider=external").unwrap();
        config
    }

    #[test]
    fn the_embedded_provider_keeps_what_another_has_set_and_drops_stale_addresses() {
        let mut node: Node = object(json!({
            "metadata": {"labels": {INSTANCE_TYPE[0]: "large"}, "annotations": {"k3s.io/external-ip": "192.0.2.1"}},
            "spec": {"providerID": "other://1"},
        }));
        apply(&config(true), &mut node);
        assert_eq!(INSTANCE_TYPE.map(|key| node.label(key)), [Some("large"); 2]);
        assert_eq!(
            ["k3s.io/internal-ip", "k3s.io/external-ip"].map(|key| node.annotation(key)),
            [Some("10.0.0.1"), None]
        );
        assert_eq!(node.spec.unwrap().provider_id.as_deref(), Some("other://1"));
        assert_eq!(initial_taints(&config(true)), []);
    }

    #[test]
    fn an_unspecified_node_ip_leaves_the_choice_to_an_external_provider() {
        let mut config = config(false);
        assert_eq!(annotations(&config)[PROVIDED_NODE_IP], "10.0.0.1");
        config.set_flag("node-ip=0.0.0.0").unwrap();
        assert!(annotations(&config).values().all(String::is_empty));
    }

    #[test]
    fn base32_matches_the_rfc() {
        assert_eq!([base32(b"fooba"), base32(b"foobar")], ["MZXW6YTB", "MZXW6YTBOI======"]);
    }
}
