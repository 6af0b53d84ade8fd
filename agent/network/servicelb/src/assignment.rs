//! Gives the node's ports to Services. The result follows from the objects alone, so a restart changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_kube::Object;
use skiff_kube::core::{Node, Service};

use crate::annotation::{self, MAX_SERVICES};
use crate::port::{Conflict, Port, Refusal, load_balancer_ports};
use crate::wants_load_balancer;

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

/// Each Service gets all of its ports or none, the oldest first. Timestamps are whole seconds, so among equals
/// those go first whose annotation entry is in `incumbents`.
pub(crate) fn assign(
    mut candidates: Vec<Arc<Service>>,
    mut taken: BTreeMap<Port, Conflict>,
    incumbents: &BTreeSet<String>,
) -> Assignment {
    candidates.sort_by_cached_key(|service| {
        let entry = annotation::entry(service);
        (service.metadata.creation_timestamp.as_ref().map(|time| time.0), !incumbents.contains(&entry), entry)
    });
    let mut assignment = Assignment::default();
    for service in candidates {
        let conflict = |port| Some(Refusal::Port(port, taken.get(&port)?.clone()));
        let refusal = load_balancer_ports(&service).find_map(conflict);
        match refusal.or((assignment.served.len() >= MAX_SERVICES).then_some(Refusal::TooMany)) {
            Some(refusal) => assignment.refused.push((service, refusal)),
            None => {
                taken.extend(
                    load_balancer_ports(&service).map(|port| (port, Conflict::LoadBalancer(service.key()))),
                );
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
        let metadata = json!({"namespace": "ns", "name": name, "uid": "u", "creationTimestamp": skiff_kube::time(created)});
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
        let taken = BTreeMap::from([(Port::new(None, 22).unwrap(), Conflict::Reserved)]);
        let assignment = assign(services, taken, &["ns/late/u".to_owned()].into());
        let (served, refused) = outcome(&assignment);
        assert_eq!(served, ["web", "udp"]);
        assert_eq!(
            refused,
            [
                "ssh: port 22/TCP is reserved for SSH and the cluster's own components",
                "late: port 80/TCP is served for the older Service ns/web"
            ]
        );
    }

    #[test]
    fn within_one_second_the_incumbent_keeps_its_port() {
        let services = || ["a", "b"].map(|name| service(name, 1, json!([{"port": 80}]))).to_vec();
        assert_eq!(outcome(&assign(services(), BTreeMap::new(), &BTreeSet::new())).0, ["a"]);
        assert_eq!(outcome(&assign(services(), BTreeMap::new(), &["ns/b/u".to_owned()].into())).0, ["b"]);
    }

    #[test]
    fn a_port_may_be_its_own_node_port_but_no_other() {
        let services = vec![
            service("other", 1, json!([{"port": 30080, "nodePort": 30001}])),
            service("own", 2, json!([{"port": 30080, "nodePort": 30080}])),
        ];
        let taken =
            services.iter().flat_map(|one| node_ports(one).map(|port| (port, Conflict::NodePort(one.key()))));
        let assignment = assign(services.clone(), taken.collect(), &BTreeSet::new());
        let refused = "other: port 30080/TCP is a node port of Service ns/own".to_owned();
        assert_eq!(outcome(&assignment), (vec!["own"], vec![refused]));
    }

    #[test]
    fn the_number_of_services_is_limited() {
        let services =
            (1..=1001).map(|number| service(&format!("s{number}"), number, json!([{"port": number}])));
        let assignment = assign(services.collect(), BTreeMap::new(), &BTreeSet::new());
        let (served, refused) = outcome(&assignment);
        assert_eq!(served.len(), MAX_SERVICES);
        assert_eq!(refused, ["s1001: it serves 1000 older Services, which is the limit"]);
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
