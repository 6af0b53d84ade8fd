//! A pod, stripped to what policies read: a node holds one for every pod of the cluster.

use std::net::IpAddr;

use skiff_kube::Object;
use skiff_kube::core::Pod;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::pod::{is_sidecar, is_terminal, spec};
use skiff_kube::projection::decode_pod_network;

use crate::spec::Protocol;

/// The UID of the static pod that a pod mirrors.
const MIRROR: &str = "kubernetes.io/config.mirror";
pub(crate) const DNS_PORT: u16 = 53;
/// Each container may use a name again. Without a limit, one pod could fill the sets of other namespaces' policies.
const MAX_PORTS_PER_NAME: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NamedPort {
    pub(crate) name: String,
    pub(crate) protocol: Protocol,
    pub(crate) number: u16,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct PodInfo {
    /// Name, namespace, UID, resourceVersion and labels.
    pub(crate) metadata: ObjectMeta,
    /// The UID that its kubelet knows it by.
    pub(crate) identity: String,
    pub(crate) node: String,
    /// None for a pod that has ended or has `hostNetwork`.
    pub(crate) addresses: Vec<IpAddr>,
    /// Sorted by name and protocol.
    pub(crate) ports: Vec<NamedPort>,
}

/// An object's resourceVersion, by which two states of it are ordered.
pub(crate) fn version(metadata: &ObjectMeta) -> Option<u128> {
    metadata.resource_version.as_deref()?.parse().ok()
}

/// The metadata that selectors and informers read.
pub(crate) fn stripped(metadata: &ObjectMeta) -> ObjectMeta {
    ObjectMeta {
        name: metadata.name.clone(),
        namespace: metadata.namespace.clone(),
        uid: metadata.uid.clone(),
        resource_version: metadata.resource_version.clone(),
        labels: metadata.labels.clone(),
        ..ObjectMeta::default()
    }
}

impl PodInfo {
    pub(crate) fn new(pod: &Pod) -> PodInfo {
        let spec = spec(pod);
        let sidecars = spec.init_containers.iter().flatten().filter(|container| is_sidecar(container));
        let ports =
            spec.containers.iter().chain(sidecars).flat_map(|container| container.ports.iter().flatten());
        let ports = ports.filter_map(|port| {
            Some(NamedPort {
                name: port.name.clone()?,
                protocol: Protocol::parse(port.protocol.as_deref()).ok()?,
                number: port.container_port.try_into().ok()?,
            })
        });
        let mut ports: Vec<NamedPort> = ports.collect();
        ports.sort_by(|one, other| (&one.name, one.protocol).cmp(&(&other.name, other.protocol)));
        let status = pod.status.iter().filter(|_| spec.host_network != Some(true) && !is_terminal(pod));
        let texts = status.flat_map(|status| {
            status.pod_ip.iter().chain(status.pod_ips.iter().flatten().map(|own| &own.ip))
        });
        let mut addresses: Vec<IpAddr> = texts.filter_map(|text| text.parse().ok()).collect();
        addresses.dedup();
        PodInfo {
            metadata: stripped(&pod.metadata),
            identity: pod.annotation(MIRROR).unwrap_or(pod.uid()).to_owned(),
            node: spec.node_name.clone().unwrap_or_default(),
            addresses,
            ports,
        }
    }

    /// The built-in DNS as the CoreDNS pod that users' policies name.
    pub(crate) fn dns(addresses: &[IpAddr]) -> PodInfo {
        let port = |name: &str, protocol| NamedPort { name: name.to_owned(), protocol, number: DNS_PORT };
        PodInfo {
            metadata: ObjectMeta {
                namespace: Some("kube-system".to_owned()),
                labels: Some([("k8s-app".to_owned(), "kube-dns".to_owned())].into()),
                ..ObjectMeta::default()
            },
            addresses: addresses.to_vec(),
            ports: vec![port("dns", Protocol::Udp), port("dns-tcp", Protocol::Tcp)],
            ..PodInfo::default()
        }
    }

    pub(crate) fn ports_named(&self, protocol: Protocol, name: &str) -> impl Iterator<Item = &NamedPort> {
        let first = self.ports.partition_point(|port| (port.name.as_str(), port.protocol) < (name, protocol));
        let named =
            self.ports[first..].iter().take_while(move |port| port.name == name && port.protocol == protocol);
        named.take(MAX_PORTS_PER_NAME)
    }

    /// Whether every policy treats the two alike.
    pub(crate) fn is_like(&self, other: &PodInfo) -> bool {
        self.identity == other.identity
            && self.metadata.labels == other.metadata.labels
            && self.node == other.node
            && self.addresses == other.addresses
            && self.ports == other.ports
    }
}

skiff_kube::projection!(PodInfo, Pod);

/// Stripped as it is decoded, and not by the informer's transform, so that a list never holds whole pods.
impl Object for PodInfo {
    fn decode(json: &[u8]) -> Result<PodInfo, serde_json::Error> {
        Ok(PodInfo::new(&decode_pod_network(json)?))
    }

    fn encode(&self) -> Vec<u8> {
        Pod { metadata: self.metadata.clone(), ..Pod::default() }.encode()
    }
}
