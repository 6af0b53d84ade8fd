//! Gives the node's ports to Services. The result follows from the objects and the Node's annotations, so
//! a restart changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_kube::core::{Node, Service};
use skiff_kube::{Object, ObjectKey};

use crate::annotation::{self, Served};
use crate::port::{Conflict, Port, Refusal, load_balancer_ports};
use crate::{limits, wants_load_balancer};

const ENABLE_LABEL: &str = "svccontroller.k3s.cattle.io/enablelb";
const POOL_LABEL: &str = "svccontroller.k3s.cattle.io/lbpool";

/// Which Services a node's labels admit.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    /// No node has `enablelb`; K3s then ignores pools.
    All,
    /// Those without a pool, and those of this one.
    Pool(Option<String>),
    /// Only other nodes are enabled.
    None,
}

impl Placement {
    pub(crate) fn of(name: &str, nodes: &[Arc<Node>]) -> Placement {
        if nodes.iter().all(|node| node.label(ENABLE_LABEL).is_none()) {
            return Placement::All;
        }
        match nodes.iter().find(|node| node.name() == name && node.label(ENABLE_LABEL) == Some("true")) {
            Some(node) => Placement::Pool(node.label(POOL_LABEL).map(str::to_owned)),
            None => Placement::None,
        }
    }

    pub(crate) fn admits(&self, service: &Service) -> bool {
        wants_load_balancer(service)
            && match (self, service.label(POOL_LABEL)) {
                (Placement::None, _) => false,
                (Placement::All, _) | (_, None | Some("")) => true,
                (Placement::Pool(own), pool) => own.as_deref() == pool,
            }
    }
}

/// What a node does with the Services that it admits.
#[derive(Default)]
pub(crate) struct Assignment {
    pub(crate) served: Vec<Arc<Service>>,
    pub(crate) refused: Vec<(Arc<Service>, Refusal)>,
}

/// The Service that each port is being served for, as far as that still wants it.
fn holders(candidates: &[Arc<Service>], before: &Served) -> BTreeMap<Port, ObjectKey> {
    let mut holders = BTreeMap::new();
    for service in candidates {
        let held: BTreeSet<_> = before.0.get(&annotation::entry(service)).into_iter().flatten().collect();
        holders.extend(
            load_balancer_ports(service).filter(|port| held.contains(port)).map(|port| (port, service.key())),
        );
    }
    holders
}

fn has_ingress(service: &Service) -> bool {
    let ingress = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    ingress.is_some_and(|ingress| !ingress.is_empty())
}

/// Each Service gets all of its ports or none. A port that is being served yields only to the host, and to a hostPort
/// or node port of its own namespace. A free one goes to a Service that this node serves, else to one that another
/// node serves, else to the oldest. Of several `conflicts` for a port the last counts.
pub(crate) fn assign(
    mut candidates: Vec<Arc<Service>>,
    conflicts: Vec<(Port, Conflict)>,
    before: &Served,
) -> Assignment {
    candidates.sort_by_cached_key(|service| {
        let (entry, created) = (annotation::entry(service), service.metadata.creation_timestamp.as_ref());
        (!before.0.contains_key(&entry), !has_ingress(service), created.map(|time| time.0), entry)
    });
    let refused = limits::shed(&mut candidates).into_iter().map(|service| (service, Refusal::TooMany));
    let mut assignment = Assignment { served: Vec::new(), refused: refused.collect() };
    let holders = holders(&candidates, before);
    let mut taken: BTreeMap<_, _> =
        holders.iter().map(|(port, key)| (*port, Conflict::LoadBalancer(key.clone()))).collect();
    taken.extend(conflicts.into_iter().filter(|(port, conflict)| match (holders.get(port), conflict) {
        (Some(holder), Conflict::HostPort(other) | Conflict::NodePort(other)) => {
            holder.namespace == other.namespace
        }
        _ => true,
    }));
    for service in candidates {
        let own = Conflict::LoadBalancer(service.key());
        let conflict = |port| Some(Refusal::Port(port, taken.get(&port).filter(|by| **by != own)?.clone()));
        let refusal = load_balancer_ports(&service).find_map(conflict);
        match refusal {
            Some(refusal) => assignment.refused.push((service, refusal)),
            None => {
                taken.extend(load_balancer_ports(&service).map(|port| (port, own.clone())));
                assignment.served.push(service);
            }
        }
    }
    assignment
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::port::node_ports;

    fn service(name: &str, created: i64, ports: Value) -> Arc<Service> {
        let (namespace, name) = name.split_once('/').unwrap_or(("ns", name));
        let metadata = json!({"namespace": namespace, "name": name, "uid": "u", "creationTimestamp": skiff_kube::time(created)});
        let object = json!({"metadata": metadata, "spec": {"type": "LoadBalancer", "ports": ports}});
        Arc::new(serde_json::from_value(object).unwrap())
    }

    fn outcome(assignment: &Assignment) -> (Vec<&str>, Vec<String>) {
        let refused = assignment.refused.iter().map(|(service, why)| format!("{}: {why}", service.name()));
        (assignment.served.iter().map(|service| service.name()).collect(), refused.collect())
    }

    #[test]
    fn the_oldest_wins_and_a_refused_service_holds_no_port() {
        let services = vec![
            service("late", 9, json!([{"port": 80}])),
            service("udp", 8, json!([{"port": 80, "protocol": "UDP"}, {"port": 22, "protocol": "UDP"}])),
            service("web", 2, json!([{"port": 80}])),
            service("ssh", 1, json!([{"port": 80}, {"port": 22}])),
        ];
        let taken = vec![(Port::new(None, 22).unwrap(), Conflict::Reserved)];
        let assignment = assign(services, taken, &Served::default());
        let (served, refused) = outcome(&assignment);
        assert_eq!(served, ["web", "udp"]);
        assert_eq!(
            refused,
            [
                "ssh: port 22/TCP is reserved for the cluster's own components",
                "late: port 80/TCP is served for Service ns/web"
            ]
        );
    }

    #[test]
    fn a_served_port_stays_with_its_service() {
        let shop = service("shop/shop", 9, json!([{"port": 80}]));
        let before = Served::of(&[service("team/team", 1, json!([{"port": 81}])), shop.clone()]);
        let team = service("team/team", 1, json!([{"port": 81}, {"port": 80}]));
        let served = |shop: &Arc<Service>, conflict: Option<Conflict>, before: &Served| {
            let conflicts = Vec::from_iter(Port::new(None, 80).zip(conflict));
            outcome(&assign(vec![team.clone(), shop.clone()], conflicts, before)).0.concat()
        };
        assert_eq!(served(&shop, None, &before), "shop");
        for conflict in [Conflict::HostPort, Conflict::NodePort] {
            assert_eq!(served(&shop, Some(conflict(ObjectKey::new("team", "x"))), &before), "shop");
            assert_eq!(served(&shop, Some(conflict(ObjectKey::new("shop", "x"))), &before), "");
        }
        assert_eq!(served(&shop, Some(Conflict::Bound([0; 4].into())), &before), "");
        assert_eq!(served(&service("shop/shop", 9, json!([{"port": 82}])), None, &before), "teamshop");

        // A new node follows the others.
        assert_eq!(served(&shop, None, &Served::default()), "team");
        let status = serde_json::from_value(json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}));
        let elsewhere = Arc::new(Service { status: status.unwrap(), ..Service::clone(&shop) });
        assert_eq!(served(&elsewhere, None, &Served::default()), "shop");
    }

    #[test]
    fn a_port_may_be_its_own_node_port_but_no_other() {
        let services = vec![
            service("other", 1, json!([{"port": 30080, "nodePort": 30001}])),
            service("own", 2, json!([{"port": 30080, "nodePort": 30080}])),
        ];
        let taken =
            services.iter().flat_map(|one| node_ports(one).map(|port| (port, Conflict::NodePort(one.key()))));
        let assignment = assign(services.clone(), taken.collect(), &Served::default());
        let refused = "other: port 30080/TCP is a node port of Service ns/own".to_owned();
        assert_eq!(outcome(&assignment), (vec!["own"], vec![refused]));
    }

    #[test]
    fn the_namespace_that_fills_a_limit_bears_it() {
        let ports =
            |first: i64, count: i64| (first..first + count).map(|port| json!({"port": port})).collect();
        for (services, each) in [(1000, 1), (10, 1000)] {
            let mut all: Vec<_> =
                (1..=services).map(|n| service(&format!("team/s{n}"), n, ports(n * each, each))).collect();
            let before = Served::of(&all);
            all.extend([
                service("team/huge", 0, ports(20_000, 10_001)),
                service("shop/web", 5000, ports(20_000, 2)),
            ]);
            let limit = "the limit is 1000 Services with 10000 ports, and its namespace asks for most";
            assert_eq!(
                outcome(&assign(all, Vec::new(), &before)).1,
                [format!("huge: {limit}"), format!("s{services}: {limit}")]
            );
        }
    }

    #[test]
    fn labels_select_nodes_as_in_k3s() {
        let node = |name: &str, labels: Value| -> Arc<Node> {
            Arc::new(serde_json::from_value(json!({"metadata": {"name": name, "labels": labels}})).unwrap())
        };
        let plain = service("plain", 1, json!([]));
        let (mut pooled, mut classed) = (Service::clone(&plain), Service::clone(&plain));
        pooled.metadata.labels = Some([(POOL_LABEL.to_owned(), "red".to_owned())].into());
        classed.spec.as_mut().unwrap().load_balancer_class = Some("example.com/lb".to_owned());
        let admitted = |name, nodes: &[Arc<Node>]| {
            [&*plain, &pooled, &classed].map(|service| Placement::of(name, nodes).admits(service))
        };
        let mut nodes = vec![node("bare", json!({POOL_LABEL: "blue"}))];
        assert_eq!(admitted("bare", &nodes), [true, true, false], "pools count only with enablelb");
        nodes.push(node("off", json!({ENABLE_LABEL: "false"})));
        nodes.push(node("red", json!({ENABLE_LABEL: "true", POOL_LABEL: "red"})));
        nodes.push(node("blue", json!({ENABLE_LABEL: "true", POOL_LABEL: "blue"})));
        assert_eq!(admitted("red", &nodes), [true, true, false]);
        assert_eq!(admitted("blue", &nodes), [true, false, false]);
        for name in ["bare", "off", "unregistered"] {
            assert_eq!(admitted(name, &nodes), [false; 3], "{name}");
        }
    }
}
