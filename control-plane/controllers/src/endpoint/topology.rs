//! Topology Aware Routing: hints that give each zone endpoints in proportion to its allocatable CPU.
//!
//! Upstream: `k8s.io/endpointslice/topologycache`.

use std::collections::BTreeMap;

use serde::Deserialize;
use skiff_kube::core::{Node, NodeCondition, Service};
use skiff_kube::{Cached, Object, Quantity, quantity};

use super::LABEL_ZONE;
use super::backends::Backend;

/// How much more than an even share of the traffic an endpoint may get.
const MAX_OVERLOAD: f64 = 1.2;

/// Why a Service gets no hints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Disabled {
    #[error("A ready node has no zone or no allocatable CPU")]
    NodeInfo,
    #[error("Fewer than two zones have ready worker nodes")]
    OneZone,
    #[error("There are too few endpoints to serve each zone without overload")]
    TooFewEndpoints,
    #[error("An endpoint has no zone")]
    Unzoned,
}

pub(super) fn is_enabled(service: &Service) -> bool {
    let names = ["service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"];
    matches!(names.into_iter().find_map(|name| service.annotation(name)), Some("Auto" | "auto"))
}

/// A node's zone and millicores; `None` if it is not ready or is of the control plane.
pub(super) fn capacity(node: &Cached<Node>) -> Option<(String, i64)> {
    #[derive(Deserialize)]
    struct Fields {
        status: Status,
    }
    #[derive(Deserialize)]
    struct Status {
        allocatable: Option<BTreeMap<String, Quantity>>,
        conditions: Vec<NodeCondition>,
    }
    let status = node.project::<Fields>().ok()?.status;
    let roles = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];
    let counts = roles.into_iter().all(|role| node.label(role).is_none())
        && status.conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True");
    let cpu = status.allocatable.unwrap_or_default().get("cpu").map_or(0, quantity::milli_value);
    counts.then(|| (node.label(LABEL_ZONE).unwrap_or_default().to_owned(), cpu))
}

/// Sets the zones that the ready backends serve, in place of `trafficDistribution`. `zone` looks up that of a node.
pub(super) fn assign(
    backends: &mut [Backend],
    nodes: &[(String, i64)],
    zone: impl Fn(&str) -> Option<String>,
) -> Result<(), Disabled> {
    backends.iter_mut().for_each(|backend| backend.preference = None);
    let ready: Vec<&mut Backend> = backends.iter_mut().filter(|backend| backend.ready).collect();
    let mut quotas = quotas(nodes, ready.len())?;
    let zones: Option<Vec<String>> =
        ready.iter().map(|backend| zone(backend.node_name.as_deref()?)).collect();
    let mut surplus = Vec::new();
    for (backend, own) in ready.into_iter().zip(zones.ok_or(Disabled::Unzoned)?) {
        match quotas.get_mut(own.as_str()).filter(|quota| quota.taken < quota.keeps) {
            Some(quota) => {
                quota.taken += 1;
                backend.hinted_zone = Some(own);
            }
            None => surplus.push((backend, own)),
        }
    }
    for (backend, own) in surplus {
        let short = quotas.iter_mut().find(|(_, quota)| quota.taken < quota.keeps);
        backend.hinted_zone = Some(short.map_or(own, |(zone, quota)| {
            quota.taken += 1;
            (*zone).to_owned()
        }));
    }
    Ok(())
}

/// The endpoints that a zone gets at least, and has got.
struct Quota {
    keeps: usize,
    taken: usize,
}

fn quotas(nodes: &[(String, i64)], endpoints: usize) -> Result<BTreeMap<&str, Quota>, Disabled> {
    let mut cpus = BTreeMap::<&str, f64>::new();
    for (zone, cpu) in nodes {
        if zone.is_empty() || *cpu <= 0 {
            return Err(Disabled::NodeInfo);
        }
        *cpus.entry(zone).or_default() += *cpu as f64;
    }
    if cpus.len() < 2 {
        return Err(Disabled::OneZone);
    }
    let total: f64 = cpus.values().sum();
    let share = |cpu: f64| cpu * endpoints as f64 / total;
    let minimum = |cpu: f64| ((share(cpu) / MAX_OVERLOAD).ceil() as usize).max(1);
    let needed: usize = cpus.values().copied().map(minimum).sum();
    let mut spare = endpoints.checked_sub(needed).ok_or(Disabled::TooFewEndpoints)?;
    // What remains after the whole shares stays in its own zone.
    let quotas = cpus.into_iter().map(|(zone, cpu)| {
        let more = (share(cpu) as usize).saturating_sub(minimum(cpu)).min(spare);
        spare -= more;
        (zone, Quota { keeps: minimum(cpu) + more, taken: 0 })
    });
    Ok(quotas.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a node with one core, or an endpoint, in that zone.
    fn hints(nodes: &str, endpoints: &str) -> Result<String, Disabled> {
        let nodes: Vec<_> = nodes.chars().map(|zone| (zone.to_string(), 1000)).collect();
        let backend =
            |zone: char| Backend { ready: true, node_name: Some(zone.to_string()), ..Backend::default() };
        let mut backends: Vec<_> = endpoints.chars().map(backend).collect();
        assign(&mut backends, &nodes, |node| Some(node.to_owned()))?;
        Ok(backends.into_iter().filter_map(|backend| backend.hinted_zone).collect())
    }

    #[test]
    fn endpoints_stay_in_their_zone_unless_another_lacks_some() {
        assert_eq!(hints("abc", "cab").unwrap(), "cab");
        assert_eq!(hints("ab", "aaab").unwrap(), "aabb");
        assert_eq!(hints("aab", "bbb").unwrap(), "baa");
        assert_eq!(hints("ab", "aaabbbb").unwrap(), "aaabbbb");
        assert_eq!(hints("ab", "aab"), Err(Disabled::TooFewEndpoints));
        assert_eq!(hints("aa", "aa"), Err(Disabled::OneZone));
    }
}
