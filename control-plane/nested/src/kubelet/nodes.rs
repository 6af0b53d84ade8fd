//! A Node in the inner cluster for each of the host's that may run its pods, so that DaemonSets and topology work.
//! All have this pod's address. Upstream: `k3k-kubelet/provider/configure.go`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use skiff_control_plane::pki::{CertificateAuthority, MAX_LIFETIME};
use skiff_kube::api::coordination::v1::{Lease, LeaseSpec};
use skiff_kube::core::{
    DaemonEndpoint, Node, NodeAddress, NodeCondition, NodeDaemonEndpoints, NodeStatus, NodeSystemInfo, Taint,
};
use skiff_kube::informer::Informer;
use skiff_kube::meta::{MicroTime, ObjectMeta};
use skiff_kube::{Api, Object, ObjectKey, Resource, Selector, jiff, ownership};

use super::{Context, Settings};
use crate::names::KUBELET_PORT;
use crate::reconciler::{self, Queue, Reconciled, apply, delete, modify, synced};
use crate::{Error, api, rest};

/// The label of these Nodes, as in virtual-kubelet.
const KIND: (&str, &str) = ("type", "virtual-kubelet");
/// On a Node whose host's is cordoned, tainted, or no longer selected.
const UNSCHEDULABLE: &str = "skiff.io/host-unschedulable";
/// The labels that are copied without `mirrorHostNodes`.
const WELL_KNOWN: [&str; 5] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
];
const LEASE_NAMESPACE: &str = "kube-node-lease";
const LEASE_SECONDS: i32 = 40;
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
/// What the API server verifies for a node whose name is no DNS name to TLS.
const FALLBACK_NAME: &str = "localhost";

/// A serving certificate for each Node; the API server names the one that it wants in its handshake.
pub(super) struct Certificates {
    ca: CertificateAuthority,
    by_node: RwLock<BTreeMap<String, Arc<CertifiedKey>>>,
}

impl Certificates {
    pub(super) fn new(ca: CertificateAuthority) -> Certificates {
        Certificates { ca, by_node: RwLock::default() }
    }

    fn ensure(&self, node: &str) -> Result<(), Error> {
        if !self.by_node.read().contains_key(node) {
            let pair = self
                .ca
                .issue_serving(vec![node.to_owned(), FALLBACK_NAME.to_owned()], MAX_LIFETIME)
                .map_err(Error::Pki)?;
            let (chain, provider) =
                (rest::certificates(pair.certificate.as_bytes())?, rustls::crypto::ring::default_provider());
            let key =
                CertifiedKey::from_der(chain, rest::private_key(&pair)?, &provider).map_err(rest::pki)?;
            self.by_node.write().insert(node.to_owned(), Arc::new(key));
        }
        Ok(())
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.by_node.read().keys()).finish()
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let by_node = self.by_node.read();
        hello.server_name().and_then(|name| by_node.get(name)).or(by_node.values().next()).cloned()
    }
}

pub(super) struct Nodes {
    host: Informer<Node>,
    inner: Informer<Node>,
    queue: Queue,
    address: IpAddr,
    certificates: Arc<Certificates>,
}

impl Nodes {
    pub(super) fn start(context: &Context, address: IpAddr, certificates: Arc<Certificates>) -> Nodes {
        let queue = reconciler::queue();
        let without_images = |node: &mut Node| node.status.iter_mut().for_each(|status| status.images = None);
        let watch = |client| {
            reconciler::watch_with(Api::all(client), Selector::default(), without_images, &queue, |node| {
                [node.key()]
            })
        };
        Nodes {
            host: watch(&context.host),
            inner: watch(&context.inner),
            queue: queue.clone(),
            address,
            certificates,
        }
    }

    /// Tries each Node once; [`Nodes::run`] retries.
    pub(super) async fn register(&self, context: &Context) {
        tokio::join!(synced(&self.host), synced(&self.inner));
        for node in self.host.list() {
            if let Err(error) = self.reconcile(context, node.key()).await {
                tracing::debug!(node = node.name(), %error, "failed to register a Node");
            }
        }
    }

    pub(super) async fn run(&self, context: &Context) -> Infallible {
        reconciler::work(Node::KIND, &self.queue, 2, |key| Box::pin(self.reconcile(context, key))).await
    }

    async fn reconcile(&self, context: &Context, key: ObjectKey) -> Reconciled {
        let (settings, inner) = (&context.settings, &context.inner);
        let (real, node) = match (self.host.get(&key), self.inner.get(&key)) {
            (Some(real), Some(node)) => (real, Node::clone(&node)),
            (Some(real), None) if takes_pods(settings, &real) => {
                let mut node = Node {
                    metadata: ObjectMeta { name: Some(key.name.clone()), ..Default::default() },
                    ..Default::default()
                };
                configure(&mut node, &real, settings);
                node.status = Some(self.status(&real, None));
                (real, Api::all(inner).create(&node).await?)
            }
            (None, Some(node)) if node.label(KIND.0) == Some(KIND.1) => {
                self.certificates.by_node.write().remove(&key.name);
                return delete(inner, &*node).await.map(|()| None);
            }
            _ => return Ok(None),
        };
        self.certificates.ensure(&key.name)?;
        apply(inner, &lease(&node)).await?;
        let node = modify(inner, &node, "", |node| configure(node, &real, settings)).await?;
        modify(inner, &node, "status", |node| node.status = Some(self.status(&real, node.status.take())))
            .await?;
        Ok(Some(RENEW_INTERVAL))
    }

    /// Nothing in it identifies the host's machine but its name.
    fn status(&self, real: &Node, old: Option<NodeStatus>) -> NodeStatus {
        let status = real.status.clone().unwrap_or_default();
        let NodeSystemInfo { architecture, operating_system, .. } = status.node_info.unwrap_or_default();
        let address = |kind: &str, address: String| NodeAddress { address, type_: kind.to_owned() };
        // The Lease is the heartbeat.
        let condition = |real: NodeCondition| NodeCondition {
            last_heartbeat_time: real.last_transition_time.clone(),
            ..real
        };
        NodeStatus {
            addresses: Some(vec![
                address("InternalIP", self.address.to_string()),
                address("Hostname", real.name().to_owned()),
            ]),
            allocatable: status.allocatable,
            capacity: status.capacity,
            conditions: status.conditions.map(|conditions| conditions.into_iter().map(condition).collect()),
            daemon_endpoints: Some(NodeDaemonEndpoints {
                kubelet_endpoint: Some(DaemonEndpoint { port: KUBELET_PORT.into() }),
            }),
            node_info: Some(NodeSystemInfo {
                architecture,
                operating_system,
                kubelet_version: skiff_kubelet::VERSION.to_owned(),
                ..Default::default()
            }),
            ..old.unwrap_or_default()
        }
    }
}

/// Whether the host would put a pod of this cluster on a node, while that is well.
fn takes_pods(settings: &Settings, real: &Node) -> bool {
    let spec = real.spec.clone().unwrap_or_default();
    let repels =
        |taint: &Taint| taint.effect != "PreferNoSchedule" && !taint.key.starts_with("node.kubernetes.io/");
    api::matches(&settings.node_selector, &real.metadata)
        && spec.unschedulable != Some(true)
        && !spec.taints.iter().flatten().any(repels)
}

/// Sets the labels and the taint that follow the host; the tenant may add others.
fn configure(node: &mut Node, real: &Node, settings: &Settings) {
    let mut labels = real.metadata.labels.clone().unwrap_or_default();
    labels.retain(|key, _| settings.mirror_host_nodes || WELL_KNOWN.contains(&key.as_str()));
    labels.insert(KIND.0.to_owned(), KIND.1.to_owned());
    node.metadata.labels.get_or_insert_default().extend(labels);
    let taints = &mut node.spec.get_or_insert_default().taints;
    match (takes_pods(settings, real), taints.iter().flatten().any(|taint| taint.key == UNSCHEDULABLE)) {
        (true, true) => taints.get_or_insert_default().retain(|taint| taint.key != UNSCHEDULABLE),
        (false, false) => {
            taints.get_or_insert_default().push(Taint {
                key: UNSCHEDULABLE.into(),
                effect: "NoSchedule".into(),
                ..Default::default()
            });
        }
        _ => {}
    }
}

fn lease(node: &Node) -> Lease {
    Lease {
        metadata: ObjectMeta {
            name: node.metadata.name.clone(),
            namespace: Some(LEASE_NAMESPACE.to_owned()),
            owner_references: Some(vec![ownership::controller_ref(node)]),
            ..Default::default()
        },
        spec: Some(LeaseSpec {
            holder_identity: node.metadata.name.clone(),
            lease_duration_seconds: Some(LEASE_SECONDS),
            renew_time: Some(MicroTime(jiff::Timestamp::now())),
            ..Default::default()
        }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kubelet::settings;
    use crate::testing::{object, value};

    #[test]
    fn a_node_follows_the_hosts_cordon_and_keeps_the_tenants_taint() {
        let real = |spec| {
            object(json!({"metadata": {"labels": {"kubernetes.io/os": "linux", "rack": "7"}}, "spec": spec}))
        };
        let own = json!({"key": "own", "effect": "NoSchedule"});
        let mut node: Node = object(json!({"spec": {"taints": [own]}}));
        configure(&mut node, &real(json!({"unschedulable": true})), &settings("a"));
        assert_eq!(value(&node)["spec"]["taints"][1]["key"], UNSCHEDULABLE);
        configure(&mut node, &real(json!({})), &settings("a"));
        assert_eq!(value(&node)["spec"]["taints"], json!([own]));
        assert_eq!(
            value(&node)["metadata"]["labels"],
            json!({"kubernetes.io/os": "linux", "type": "virtual-kubelet"})
        );
    }
}
