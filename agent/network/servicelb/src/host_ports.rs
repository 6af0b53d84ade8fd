//! The hostPorts of the node's pods. Upstream: the scheduler's plugin `NodePorts`.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use skiff_kube::core::{ContainerPort, Pod};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::projection::decode_pod_network;
use skiff_kube::shared_informer::{SharedInformer, Subscription};
use skiff_kube::{Api, Client, Object, Selector, pod};

use crate::port::{Conflict, Port};

/// Watches the pods of one node.
pub(crate) struct HostPorts {
    informer: SharedInformer<PodPorts>,
    subscription: Subscription<PodPorts>,
}

impl HostPorts {
    /// Returns when the pods are listed.
    pub(crate) async fn start(client: &Arc<dyn Client>, node: &str) -> HostPorts {
        let informer = SharedInformer::start(
            Api::all(client),
            Selector::field("spec.nodeName", node),
            |_: &mut PodPorts| {},
        );
        let mut ports = HostPorts { subscription: informer.subscribe(), informer };
        ports.changed().await;
        ports
    }

    pub(crate) async fn changed(&mut self) {
        self.subscription.changes().await;
    }

    pub(crate) fn taken(&self) -> Vec<(Port, Conflict)> {
        let pods = self.informer.list();
        pods.iter().flat_map(|pod| of(pod).map(|port| (port, Conflict::HostPort(pod.key())))).collect()
    }
}

/// A pod's identity and, until it ends, its hostPorts.
#[derive(Clone)]
struct PodPorts {
    metadata: ObjectMeta,
    ports: Vec<ContainerPort>,
}

skiff_kube::projection!(PodPorts, Pod);

impl Object for PodPorts {
    fn decode(json: &[u8]) -> Result<PodPorts, serde_json::Error> {
        let Pod { metadata, spec, status } = decode_pod_network(json)?;
        let running = spec.filter(|_| !pod::is_terminal(&Pod { status, ..Pod::default() }));
        let lists =
            running.into_iter().flat_map(|spec| [spec.init_containers, Some(spec.containers)]).flatten();
        let ports = lists.flatten().flat_map(|container| container.ports.unwrap_or_default());
        let ObjectMeta { name, namespace, uid, resource_version, .. } = metadata;
        Ok(PodPorts {
            metadata: ObjectMeta { name, namespace, uid, resource_version, ..ObjectMeta::default() },
            ports: ports.filter(|port| port.host_port.is_some()).collect(),
        })
    }

    fn encode(&self) -> Vec<u8> {
        Pod { metadata: self.metadata.clone(), ..Pod::default() }.encode()
    }
}

/// Of the loopback addresses a load balancer has only 127.0.0.1, so hostPorts on the others do not count.
fn of(pod: &PodPorts) -> impl Iterator<Item = Port> {
    let is_loopback = |address: &str| {
        address.parse().is_ok_and(|address: IpAddr| address.is_loopback() && address != Ipv4Addr::LOCALHOST)
    };
    pod.ports
        .iter()
        .filter(move |port| !port.host_ip.as_deref().is_some_and(is_loopback))
        .filter_map(|port| Port::new(port.protocol.as_deref(), port.host_port?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn host_ports_count_until_the_pod_ends_and_not_on_loopback() {
        let ports = |phase: &str| {
            let main = json!({"name": "a", "ports": [
                {"containerPort": 1}, {"containerPort": 2, "hostPort": 80},
                {"containerPort": 3, "hostPort": 81, "hostIP": "127.0.0.2"},
            ]});
            let sidecar =
                json!({"name": "b", "ports": [{"containerPort": 4, "hostPort": 53, "protocol": "UDP"}]});
            let spec = json!({"containers": [main], "initContainers": [sidecar]});
            let json = json!({"spec": spec, "status": {"phase": phase}}).to_string();
            let pod = PodPorts::decode(json.as_bytes()).unwrap();
            let mut ports: Vec<String> = of(&pod).map(|port| port.to_string()).collect();
            ports.sort();
            ports
        };
        assert_eq!(ports("Pending"), ["53/UDP", "80/TCP"]);
        assert_eq!(ports("Succeeded"), [""; 0]);
    }
}
