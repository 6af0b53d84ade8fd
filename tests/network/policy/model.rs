//! The NetworkPolicy API as its documentation states it, on JSON. It shares no code with the controller.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::Value;
use skiff_testbed::{items, text};

/// One end of a connection.
#[derive(Clone, Copy)]
pub(super) struct End<'a> {
    pub(super) pod: &'a Value,
    pub(super) namespace: &'a Value,
    pub(super) address: IpAddr,
}

fn selects(selector: &Value, object: &Value) -> bool {
    let labels = &object["metadata"]["labels"];
    let mut equal = selector["matchLabels"].as_object().into_iter().flatten();
    equal.all(|(key, value)| labels[key] == *value)
        && items(&selector["matchExpressions"]).iter().all(|expression| {
            let value = &labels[text(&expression["key"])];
            match text(&expression["operator"]) {
                "In" => items(&expression["values"]).contains(value),
                "NotIn" => !items(&expression["values"]).contains(value),
                "Exists" => !value.is_null(),
                _ => value.is_null(),
            }
        })
}

fn is_peer(peer: &Value, namespace: &str, end: End<'_>) -> bool {
    let within = |cidr: &Value| text(cidr).parse::<IpNet>().unwrap().contains(&end.address);
    if let Some(block) = peer.get("ipBlock") {
        return within(&block["cidr"]) && !items(&block["except"]).iter().any(within);
    }
    selects(&peer["podSelector"], end.pod)
        && match peer.get("namespaceSelector") {
            Some(selector) => selects(selector, end.namespace),
            None => end.namespace["metadata"]["name"] == namespace,
        }
}

fn is_port(entry: &Value, receiver: &Value, protocol: &str, port: u64) -> bool {
    entry["protocol"].as_str().unwrap_or("TCP") == protocol
        && match entry["port"].as_u64() {
            Some(first) => (first..=entry["endPort"].as_u64().unwrap_or(first)).contains(&port),
            None if entry["port"].is_null() => true,
            None => items(&receiver["spec"]["containers"][0]["ports"]).iter().any(|declared| {
                declared["name"] == entry["port"]
                    && declared["protocol"] == protocol
                    && declared["containerPort"] == port
            }),
        }
}

/// An empty list matches everything.
fn any(list: &Value, matches: impl Fn(&Value) -> bool) -> bool {
    items(list).is_empty() || items(list).iter().any(matches)
}

/// Whether policies, each the name of its namespace and its spec, allow a connection.
pub(super) fn allows(
    policies: &[(&str, Value)],
    from: End<'_>,
    to: End<'_>,
    protocol: &str,
    port: u64,
) -> bool {
    [("Egress", "egress", "to", from, to), ("Ingress", "ingress", "from", to, from)].iter().all(
        |&(kind, rules, peers, own, other)| {
            let applies = |(namespace, spec): &&(&str, Value)| {
                own.namespace["metadata"]["name"] == *namespace
                    && selects(&spec["podSelector"], own.pod)
                    && items(&spec["policyTypes"]).contains(&kind.into())
            };
            let mut applying = policies.iter().filter(applies).peekable();
            applying.peek().is_none()
                || applying.any(|(namespace, spec)| {
                    items(&spec[rules]).iter().any(|rule| {
                        any(&rule[peers], |peer| is_peer(peer, namespace, other))
                            && any(&rule["ports"], |entry| is_port(entry, to.pod, protocol, port))
                    })
                })
        },
    )
}
