//! The hostPorts of the node's pods. Upstream: the scheduler's plugin `NodePorts`.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use skiff_kube::core::{Container, Pod, PodSpec};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::shared_informer::{SharedInformer, Subscription};
use skiff_kube::{Api, Client, Object, Selector, pod};

use crate::port::{Conflict, Port};

/// Watches the pods of one node.
pub(crate) struct HostPorts {
    informer: SharedInformer<Pod>,
    subscription: Subscription<Pod>,
}

impl HostPorts {
    /// Returns when the pods are listed.
    pub(crate) async fn start(client: &Arc<dyn Client>, node: &str) -> HostPorts {
        let informer = SharedInformer::start(Api::all(client), Selector::field("spec.nodeName", node), strip);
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

/// Leaves of a pod its identity and, until it ends, its hostPorts.
fn strip(pod: &mut Pod) {
    let running = pod::containers(pod).filter(|_| !pod::is_terminal(pod));
    let ports = running.flat_map(|container| container.ports.iter().flatten());
    let ports: Vec<_> = ports.filter(|port| port.host_port.is_some()).cloned().collect();
    let spec = (!ports.is_empty()).then(|| PodSpec {
        containers: vec![Container { ports: Some(ports), ..Container::default() }],
        ..PodSpec::default()
    });
    let ObjectMeta { name, namespace, uid, resource_version, .. } = std::mem::take(&mut pod.metadata);
    let metadata = ObjectMeta { name, namespace, uid, resource_version, ..ObjectMeta::default() };
    *pod = Pod { metadata, spec, status: None };
}

/// Of the loopback addresses a load balancer has only 127.0.0.1, so hostPorts on the others do not count.
fn of(pod: &Pod) -> impl Iterator<Item = Port> {
    let is_loopback = |address: &str| {
        address.parse().is_ok_and(|address: IpAddr| address.is_loopback() && address != Ipv4Addr::LOCALHOST)
    };
    pod::containers(pod)
        .flat_map(|container| container.ports.iter().flatten())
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
            let mut pod = serde_json::from_value(json!({"spec": spec, "status": {"phase": phase}})).unwrap();
            strip(&mut pod);
            let mut ports: Vec<String> = of(&pod).map(|port| port.to_string()).collect();
            ports.sort();
            ports
        };
        assert_eq!(ports("Pending"), ["53/UDP", "80/TCP"]);
        assert_eq!(ports("Succeeded"), [""; 0]);
    }
}
