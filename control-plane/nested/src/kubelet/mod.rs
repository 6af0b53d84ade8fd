//! The virtual kubelet of shared mode: it runs an inner cluster's pods in that cluster's namespace on the host.
//!
//! ```text
//! translate   the names and labels of copies on the host
//! syncer      keeps a copy of each object of a kind: `config` (ConfigMaps, Secrets), `services`, `ingresses`, `claims`
//! pods        creates and deletes the host's pod, and copies its status back; `pod_spec` builds it, `tokens` its tokens
//! nodes       a Node for each of the host's; `provider` passes their logs and streams on
//! mirror      what else the inner cluster gets from the host: events and StorageClasses
//! ```
//!
//! Whatever reaches the host is built from an allowlist of fields, and every name in it is translated. So an object
//! of the inner cluster can refer to nothing on the host but copies of its own cluster's objects.
//!
//! Upstream: `k3k-kubelet`.

mod claims;
mod config;
mod ingresses;
mod mirror;
mod nodes;
mod pod_spec;
mod pod_status;
mod pods;
mod provider;
mod services;
mod syncer;
mod tokens;
mod translate;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_control_plane::pki::MAX_LIFETIME;
use skiff_kube::core::{ObjectReference, Service};
use skiff_kube::events::Recorder;
use skiff_kube::meta::OwnerReference;
use skiff_kube::shared_informer::SharedInformer;
use skiff_kube::{Api, Client, Object, Request, Selector};
use tokio::net::{TcpListener, UdpSocket};

use self::syncer::Syncer;
use crate::Error;
use crate::api::{Ingress, Level, SyncConfig};
use crate::credentials::{Authorities, User};
use crate::entrypoint::CA_DIR;
use crate::names::{Component, DNS_PORT, KUBELET_PORT};
use crate::rest::{self, RestClient};

const NAME: &str = "virtual-kubelet";
/// How often the inner API server is tried at the start, and for how long each time.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Checks a pod's JSON against a level of the Pod Security Standards; the error lists the violations.
pub type PodSecurityCheck = fn(&str, &Value) -> Result<(), String>;

/// What the controller tells a virtual kubelet, as JSON.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// The cluster's namespace on the host.
    pub(crate) namespace: String,
    pub(crate) cluster: OwnerReference,
    /// The inner API server.
    pub(crate) server: SocketAddr,
    /// The host's Service that leads to this process.
    pub(crate) cluster_dns: String,
    pub(crate) cluster_domain: String,
    pub(crate) service_cidr: String,
    pub(crate) level: Level,
    pub(crate) sync: SyncConfig,
    pub(crate) node_selector: BTreeMap<String, String>,
    pub(crate) priority_class: String,
    pub(crate) runtime_class_name: Option<String>,
    pub(crate) host_users: Option<bool>,
    pub(crate) mirror_host_nodes: bool,
}

/// What all reconciles share.
struct Context {
    settings: Settings,
    host: Arc<dyn Client>,
    inner: Arc<dyn Client>,
    /// For events in the inner cluster.
    recorder: Recorder,
}

impl Context {
    fn on_host<K: Object>(&self) -> Api<K> {
        Api::namespaced(&self.host, &self.settings.namespace)
    }

    /// Selects this cluster's copies.
    fn copies(&self) -> Selector {
        Component::Workload.selector(&self.settings.cluster.name)
    }

    fn refuse(&self, object: &ObjectReference, refusal: &Refusal) {
        self.recorder.warning(object, refusal.reason(), refusal.to_string());
    }
}

/// Runs for as long as it is polled, in the pod with this IP.
///
/// # Errors
/// The CAs or the service account's files cannot be read, or a port is taken.
pub async fn run(settings: Settings, pod_ip: IpAddr, check: PodSecurityCheck) -> Result<Infallible, Error> {
    let authorities = Authorities::read(Path::new(CA_DIR))?;
    let identity = authorities.identity(&User {
        name: format!("system:{NAME}"),
        lifetime: MAX_LIFETIME,
        ..User::default()
    })?;
    let inner: Arc<dyn Client> =
        Arc::new(RestClient::inner(settings.server, &authorities.server_pem, &identity)?);
    let host = Arc::new(RestClient::in_cluster()?);
    wait_for_server(&inner).await;
    let recorder = Recorder::start(inner.clone(), NAME, "");
    let context = &Context { settings, host: host.clone(), inner: inner.clone(), recorder };

    let (config_maps, secrets, claims) =
        (Syncer::start(context), Syncer::start(context), Syncer::start(context));
    let (services, ingresses) = (Syncer::<Service>::start(context), Syncer::<Ingress>::start(context));
    let reachable = SharedInformer::start(Api::all(&inner), Selector::default(), services::with_host_ip);
    let pods = Arc::new(pods::Informers::start(context));
    let sources = pods::Sources { config_maps: &config_maps, secrets: &secrets, services: &reachable, check };
    let client_ca = rest::certificates(&authorities.client_pem)?;
    let certificates = Arc::new(nodes::Certificates::new(authorities.server));
    let nodes = nodes::Nodes::start(context, pod_ip, certificates.clone());

    let listen = |port| Error::system(format!("listen on port {port}"));
    let udp = UdpSocket::bind((pod_ip, DNS_PORT)).await.map_err(listen(DNS_PORT))?;
    let tcp = TcpListener::bind((pod_ip, DNS_PORT)).await.map_err(listen(DNS_PORT))?;
    let serve = async {
        // The open port tells the host that this pod is ready.
        nodes.register(context).await;
        pods.synced().await;
        let listener = TcpListener::bind((pod_ip, KUBELET_PORT)).await.map_err(listen(KUBELET_PORT))?;
        tracing::info!(cluster = context.settings.cluster.name, "running the cluster's pods on the host");
        let provider =
            Arc::new(provider::HostProvider { host, settings: context.settings.clone(), pods: pods.clone() });
        let server = skiff_kubelet_server::virtual_kubelet::serve(
            listener,
            inner.clone(),
            certificates,
            client_ca,
            provider,
        );
        let (never, ()) = tokio::join!(nodes.run(context), server);
        Ok(never)
    };
    tokio::select! {
        result = serve => result,
        result = serve_dns(context, &reachable, (udp, tcp)) => result,
        never = pods::run(context, &pods, &sources) => Ok(never),
        never = config_maps.run(context) => Ok(never),
        never = secrets.run(context) => Ok(never),
        never = services.run(context) => Ok(never),
        never = ingresses.run(context) => Ok(never),
        never = claims::run(context, &claims) => Ok(never),
        never = mirror::run(context, &pods) => Ok(never),
    }
}

/// Informers would back off for seconds, and a new cluster would be ready so much later.
async fn wait_for_server(inner: &Arc<dyn Client>) {
    let mut warned = Instant::now();
    loop {
        let cause =
            match tokio::time::timeout(PROBE_TIMEOUT, inner.send(Request::get("/readyz".to_owned()))).await {
                Ok(Ok(_)) => return,
                Ok(Err(error)) => error.to_string(),
                Err(elapsed) => elapsed.to_string(),
            };
        if warned.elapsed() > WARNING_INTERVAL {
            tracing::warn!(cause, "waiting for the cluster's API server");
            warned = Instant::now();
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

async fn serve_dns(
    context: &Context,
    services: &SharedInformer<Service>,
    sockets: (UdpSocket, TcpListener),
) -> Result<Infallible, Error> {
    fn subscribe<K: Object>(api: Api<K>, selector: Selector) -> skiff_kube::shared_informer::Subscription<K> {
        SharedInformer::start(api, selector, |_| {}).subscribe()
    }
    let (inner, settings) = (&context.inner, &context.settings);
    let addresses = settings.cluster_dns.parse().into_iter().collect();
    let mut config = skiff_dns::Config::new(addresses, &settings.cluster_domain);
    config.service_cidrs = settings.service_cidr.split(',').filter_map(|cidr| cidr.parse().ok()).collect();
    // Its NetworkPolicy says who may ask.
    config.cluster_cidrs = vec![ipnet::Ipv4Net::default().into(), ipnet::Ipv6Net::default().into()];
    let watch =
        |name: &str| subscribe(Api::namespaced(inner, skiff_dns::CONFIG_MAP_NAMESPACE), Selector::name(name));
    let sources = skiff_dns::Sources {
        services: services.subscribe(),
        endpoint_slices: subscribe(Api::all(inner), Selector::default()),
        nodes: subscribe(Api::all(inner), Selector::default()),
        config_map: watch(skiff_dns::CONFIG_MAP),
    };
    let coredns = skiff_dns::CoreDnsSources::new(watch);
    Ok(skiff_dns::serve_with(config, sources, Some(coredns), &context.recorder, sockets).await?)
}

/// Why an object of the inner cluster gets no copy. Its user reads it in an event.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Refusal {
    #[error("{0} is not supported in shared mode")]
    Unsupported(String),
    #[error("the host's policy forbids it: {0}")]
    Forbidden(String),
    #[error("it is beyond the limit of {0} {1}")]
    Limit(usize, &'static str),
}

impl Refusal {
    fn reason(&self) -> &'static str {
        match self {
            Refusal::Unsupported(_) => "Unsupported",
            Refusal::Forbidden(_) => "Forbidden",
            Refusal::Limit(..) => "LimitExceeded",
        }
    }
}

#[cfg(test)]
fn settings(cluster: &str) -> Settings {
    crate::testing::object(serde_json::json!({
        "namespace": "team",
        "cluster": {"apiVersion": "k3k.io/v1beta1", "kind": "Cluster", "name": cluster, "uid": "c"},
        "server": "10.43.7.7:443", "clusterDns": "10.43.7.8", "clusterDomain": "cluster.local",
        "serviceCidr": "10.43.0.0/16", "level": "baseline", "sync": {"ingresses": {"enabled": true}},
        "nodeSelector": {}, "priorityClass": "", "mirrorHostNodes": false,
    }))
}
