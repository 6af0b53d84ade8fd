//! What the parts of a node's network share: settings, clients and informers.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use skiff_agent::NodeSettings;
use skiff_agent::join::Kind;
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::core::{Node, NodeStatus, ObjectReference, Service};
use skiff_kube::events::Recorder;
use skiff_kube::shared_informer::SharedInformer;
use skiff_kube::{Api, Client, HttpsClient, ObjectKey, Selector};
use tokio::sync::watch;

use super::cluster::Cluster;
use crate::options::{self, Config};
use crate::{Fault, Joined, Options};

const API_PORT: u16 = 6443;
/// SSH, etcd, the API server, and the service proxy's metrics and health.
const RESERVED_PORTS: [u16; 6] = [22, 2379, 2380, API_PORT, 10249, 10256];
/// A copy of the whole object, which no part reads.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// What the parts share.
pub(super) struct Context {
    pub(super) node_name: String,
    pub(super) node_ips: Vec<IpAddr>,
    pub(super) external_ips: Vec<IpAddr>,
    /// The flags, and the agent's directory.
    pub(super) options: Arc<Options>,
    pub(super) cluster: Cluster,
    /// `None` with `--flannel-backend=none`.
    pub(super) pod_network: Option<options::Network>,
    pub(super) cni_conf_dir: PathBuf,
    /// The kubelet's `resolv-conf`, if set.
    pub(super) resolv_conf: Option<PathBuf>,
    /// The cluster DNS addresses, where the node itself answers at them.
    pub(super) local_dns: Vec<IpAddr>,
    /// TCP ports of the node's own addresses that no Service may take.
    pub(super) reserved_ports: BTreeSet<u16>,
    /// `system:node:NAME`: may write its own Node.
    pub(super) kubelet_client: Arc<dyn Client>,
    /// `system:kube-proxy`.
    pub(super) proxy_client: Arc<dyn Client>,
    /// `system:skiff-controller`.
    pub(super) controller_client: Arc<dyn Client>,
    /// Each part takes its own by `for_component`.
    pub(super) recorder: Recorder,
    /// The node's own Node, whole, once the kubelet has registered it.
    pub(super) node: watch::Receiver<Option<Arc<Node>>>,
    /// The LoadBalancer Services that this node serves; `None` until that is known.
    pub(super) load_balancers: watch::Sender<Option<BTreeSet<ObjectKey>>>,
    /// Why the service proxy can program no Service.
    pub(super) proxy_failure: watch::Sender<Option<String>>,
    /// That of the API server, if this node is a server.
    pub(super) api_port: u16,
    // Started at their first use, so that a node whose parts are disabled watches nothing.
    services: OnceLock<SharedInformer<Service>>,
    endpoint_slices: OnceLock<SharedInformer<EndpointSlice>>,
    nodes: OnceLock<SharedInformer<Node>>,
}

impl Context {
    pub(super) fn new(
        joined: &Joined,
        config: &mut Config,
        settings: &NodeSettings,
        kubelet_client: Arc<dyn Client>,
    ) -> Result<Context, Fault> {
        let cluster = Cluster::parse(settings).map_err(Fault::Permanent)?;
        for cidr in &cluster.cluster_cidrs {
            if !joined.node.addresses.iter().any(|address| address.is_ipv4() == cidr.addr().is_ipv4()) {
                tracing::warn!(
                    "this node has no address of the IP family of --cluster-cidr {cidr}; set --node-ip"
                );
            }
        }
        let client = |kind: Kind, component: &str| -> Result<Arc<dyn Client>, Fault> {
            let missing = || Fault::temporary(format!("the node has no certificate {}", kind.name()));
            let client = HttpsClient::new(joined.url(), joined.identity.tls_as(kind).ok_or_else(missing)?);
            let client = client.with_user_agent(format!("{component}/{}", skiff_kubelet::VERSION));
            Ok(joined.with_checkpoint(Arc::new(client)))
        };
        let proxy_client = client(Kind::ClientKubeProxy, "kube-proxy")?;
        let api_port = joined.options.api_port;
        Ok(Context {
            node_name: joined.node.name.clone(),
            node_ips: joined.node.addresses.clone(),
            external_ips: config.kubelet.external_ips.clone(),
            options: joined.options.clone(),
            pod_network: config.network.take(),
            cni_conf_dir: config.containerd.cni_conf_dir(),
            resolv_conf: config.kubelet.resolv_conf.clone(),
            local_dns: cluster.local_dns(),
            reserved_ports: RESERVED_PORTS.into_iter().chain([config.kubelet.port]).chain(api_port).collect(),
            cluster,
            kubelet_client,
            controller_client: client(Kind::ClientController, "skiff-controller")?,
            recorder: Recorder::start(proxy_client.clone(), "skiff", &joined.node.name),
            proxy_client,
            node: joined.node_object(),
            load_balancers: watch::Sender::new(None),
            proxy_failure: watch::Sender::new(None),
            api_port: api_port.unwrap_or(API_PORT),
            services: OnceLock::new(),
            endpoint_slices: OnceLock::new(),
            nodes: OnceLock::new(),
        })
    }

    /// The subject of events about this node, as `kubectl describe node` looks for it.
    pub(super) fn node_reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Node".to_owned()),
            name: Some(self.node_name.clone()),
            uid: Some(self.node_name.clone()),
            ..ObjectReference::default()
        }
    }

    /// All Services.
    pub(super) fn services(&self) -> &SharedInformer<Service> {
        self.services.get_or_init(|| {
            SharedInformer::start(
                Api::all(&self.proxy_client),
                Selector::default(),
                |service: &mut Service| {
                    if let Some(annotations) = &mut service.metadata.annotations {
                        annotations.remove(LAST_APPLIED);
                    }
                },
            )
        })
    }

    /// All EndpointSlices, without annotations, ownerReferences and targetRefs.
    pub(super) fn endpoint_slices(&self) -> &SharedInformer<EndpointSlice> {
        self.endpoint_slices.get_or_init(|| {
            SharedInformer::start(
                Api::all(&self.proxy_client),
                Selector::default(),
                |slice: &mut EndpointSlice| {
                    slice.metadata.annotations = None;
                    slice.metadata.owner_references = None;
                    slice.endpoints.iter_mut().flatten().for_each(|endpoint| endpoint.target_ref = None);
                },
            )
        })
    }

    /// All Nodes; of their status, only addresses and conditions.
    pub(super) fn nodes(&self) -> &SharedInformer<Node> {
        self.nodes.get_or_init(|| {
            SharedInformer::start(Api::all(&self.proxy_client), Selector::default(), |node: &mut Node| {
                if let Some(NodeStatus { addresses, conditions, .. }) = node.status.take() {
                    node.status = Some(NodeStatus { addresses, conditions, ..NodeStatus::default() });
                }
            })
        })
    }
}
