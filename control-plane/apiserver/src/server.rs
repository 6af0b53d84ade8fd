//! The API server's options and shared state. `http` adds its handlers, and `controllers` its background work.
//!
//! Upstream: `pkg/controlplane/apiserver`.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::HeaderValue;
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_kube::ObjectKey;
use skiff_kube::controller::names::EnabledControllers;
use skiff_kube::zpages::ZPages;
use skiff_store_api::Store;
use skiff_tracing::Tracer;
use tokio::sync::watch;

use crate::admission::{self, AdmissionConfig};
use crate::aggregation::ApiServices;
use crate::audit::Audit;
use crate::auth::{
    AuthenticationConfig, Authenticator, AuthorizationConfig, Authorizer, ServiceKeys, Tokens,
};
use crate::cache::Caches;
use crate::egress::{EgressSelectorMode, NodeDialer};
use crate::engine::{Engine, Network, Ranges, ServiceAllocator};
use crate::flowcontrol::FlowControl;
use crate::openapi_cache::OpenApiCache;
use crate::peers::Peers;
use crate::request::Target;
use crate::resource::{Registry, RuntimeConfig};
use crate::rest::{self, InProcessApi};
use crate::storage::{EncryptionConfig, Keys, Storage};
use crate::webhook::{FrontProxy, RetiredCas, WebhookClient};

/// The Kubernetes version that is served.
const MAJOR: &str = "1";
const MINOR: &str = "36";
/// Upstream's default of `--request-timeout`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Longer timeouts are as good as none, and could overflow a deadline.
const MAX_REQUEST_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The options of an API server.
pub struct Options {
    /// The datastore.
    pub store: Arc<dyn Store>,
    /// The keys that sign and verify ServiceAccount tokens.
    pub keys: ServiceKeys,
    /// The keys that encrypt Secrets at rest.
    pub encryption: Keys,
    /// The audit log; `None` disables auditing.
    pub audit: Option<Audit>,
    /// The CA bundle (PEM) of the serving certificate, published as `kube-root-ca.crt`.
    pub authorities: String,
    /// The front-proxy identity presented to aggregated API servers, if any.
    pub proxy: Option<FrontProxy>,
    /// The issuer URL of ServiceAccount tokens.
    pub issuer: String,
    /// The external `host:port` of this server.
    pub address: String,
    /// The endpoint to publish in the `kubernetes` Service; `None` creates no such Service.
    pub reached: Option<SocketAddr>,
    /// The ClusterIP and NodePort ranges; `None` disables allocation.
    pub ranges: Option<Ranges>,
    /// The concurrency limit of API Priority and Fairness; usually [`SEATS`](crate::flowcontrol::SEATS).
    pub seats: usize,
    /// Skiff's version: the whole `gitVersion`, or only what follows `+skiff` in it.
    pub version: String,
    /// Becomes true at shutdown, which ends all watches.
    pub stop: watch::Receiver<bool>,
}

/// Settings of upstream's kube-apiserver flags, with K3s's defaults.
#[derive(Default)]
#[non_exhaustive]
pub struct Config {
    /// The admission plugins.
    pub admission: AdmissionConfig,
    /// How requests are authenticated.
    pub authentication: AuthenticationConfig,
    /// How requests are authorized.
    pub authorization: AuthorizationConfig,
    /// Encryption at rest, beside [`Options::encryption`].
    pub encryption: EncryptionConfig,
    /// The longest time that a request may take, unless it is long-running; `None` for a minute.
    pub request_timeout: Option<Duration>,
    /// The Service CIDR of a dual-stack cluster's other family, beside that of [`Options::ranges`].
    pub secondary_service_cidr: Option<Network>,
    /// What the [`NodeDialer`] is used for.
    pub egress_selector_mode: EgressSelectorMode,
    /// Whether `kubelet-preferred-address-types` has ExternalIP before InternalIP.
    pub prefers_external_ip: bool,
    /// The built-in APIs that are turned off.
    pub runtime_config: RuntimeConfig,
    /// The CA bundle (PEM) of the other servers. With it, they get the requests for what is turned off here.
    pub peer_ca_bundle: Option<Vec<u8>>,
    /// The directives of the `Strict-Transport-Security` header; without any it is not sent.
    pub strict_transport_security: Vec<String>,
    /// The names and values that `/flagz` shows.
    pub flags: Vec<(String, String)>,
    /// How long the content of a terminating namespace is left alone; by default not at all.
    pub namespace_grace_period: Duration,
    /// Which of kube-controller-manager's controllers run; some of them are in the API server.
    #[doc(hidden)]
    pub controllers: EnabledControllers,
    /// Reports to the health check `log` how long the current write to the log has taken.
    pub log_blocked_for: Option<fn() -> Duration>,
}

/// Serves the Kubernetes API.
pub struct ApiServer {
    /// The built-in resources.
    pub(crate) registry: Arc<Registry>,
    /// All that are served now.
    pub(crate) served: watch::Sender<Arc<Registry>>,
    /// The aggregated APIs.
    pub(crate) api_services: watch::Sender<Arc<ApiServices>>,
    /// The APIs that this process serves while a local APIService names them.
    pub(crate) in_process: watch::Sender<Vec<Arc<InProcessApi>>>,
    /// Calls webhooks and aggregated API servers.
    pub(crate) webhook_client: Arc<WebhookClient>,
    pub(crate) proxy: watch::Sender<Option<FrontProxy>>,
    pub(crate) retired_cas: RetiredCas,
    pub(crate) engine: Engine,
    pub(crate) authenticator: Authenticator,
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) audit: Option<Arc<Audit>>,
    pub(crate) tracer: OnceLock<Tracer>,
    /// The name of its identity Lease.
    pub(crate) id: OnceLock<String>,
    pub(crate) documents: OpenApiCache,
    pub(crate) flow_control: FlowControl,
    pub(crate) request_timeout: Duration,
    pub(crate) prefers_external_ip: bool,
    pub(crate) runtime_config: RuntimeConfig,
    pub(crate) peers: Option<Peers>,
    pub(crate) strict_transport_security: Option<HeaderValue>,
    pub(crate) namespace_grace_period: Duration,
    pub(crate) controllers: EnabledControllers,
    pub(crate) log_blocked_for: Option<fn() -> Duration>,
    pub(crate) version: Value,
    pub(crate) zpages: ZPages,
    pub(crate) address: String,
    pub(crate) reached: Option<SocketAddr>,
    /// The ID of the datastore lease that makes this server an endpoint of the `kubernetes` Service.
    pub(crate) master_lease: Mutex<Option<i64>>,
    /// Whether this server should be such an endpoint.
    pub(crate) endpoint_ready: Mutex<watch::Receiver<bool>>,
    /// Whether the latest read of the master leases showed no other server.
    pub(crate) is_only_server: Mutex<bool>,
    /// The Leases of the components that this server runs; `None` for one without a leader election.
    pub(crate) component_leases: Mutex<HashMap<String, Option<ObjectKey>>>,
    /// The primary one first.
    pub(crate) service_cidrs: Vec<Network>,
    pub(crate) stop: watch::Receiver<bool>,
    pub(crate) ca_bundle: watch::Sender<String>,
    pub(crate) prepared: AtomicBool,
    /// Whether `served` has the CRDs that were stored at the start.
    pub(crate) crds_loaded: watch::Sender<bool>,
    /// Whether `api_services` has the APIServices that were stored at the start.
    pub(crate) api_services_loaded: AtomicBool,
    /// Whether the local ones among those were updated, or that was tried. It waits for no aggregated API server.
    pub(crate) api_services_registered: watch::Sender<bool>,
    /// See [`ApiServer::terminate_watches_while`].
    pub(crate) datastore_lost: Mutex<watch::Receiver<bool>>,
}

impl ApiServer {
    /// Builds a server. It can serve at once; [`ApiServer::prepare`] must run alongside.
    ///
    /// # Errors
    /// A key is invalid, or both Service CIDRs are of one family.
    pub fn new(options: Options) -> Result<Arc<ApiServer>, String> {
        ApiServer::with_config(options, Config::default())
    }

    /// As [`ApiServer::new`], with a configuration.
    ///
    /// # Errors
    /// As [`ApiServer::new`].
    pub fn with_config(options: Options, config: Config) -> Result<Arc<ApiServer>, String> {
        let registry = Arc::new(Registry::builtin());
        let storage = Storage::new(options.store);
        storage.use_keys(options.encryption);
        storage.use_encryption_config(config.encryption);
        let text = |error: crate::error::Error| error.to_string();
        let egress = config.authentication.egress.clone();
        let has_own_client = config.authentication.has_webhook()
            || config.authorization.has_webhook()
            || options.audit.as_ref().is_some_and(|audit| audit.webhook.is_some());
        if has_own_client && egress.control_plane.is_proxy() {
            let why = "a controlplane proxy is not supported with a token, authorization or audit webhook";
            return Err(format!("egress-selector-config-file: {why}"));
        }
        let webhook_client =
            Arc::new(WebhookClient::new(&registry, config.egress_selector_mode, egress).map_err(text)?);
        webhook_client.set_front_proxy(options.proxy.clone());
        let caches = Caches::new(storage.clone(), webhook_client.clone(), options.stop.clone());
        let mut authorizer = Authorizer::new(&registry, &caches).map_err(text)?;
        authorizer.config = config.authorization;
        let authorizer = Arc::new(authorizer);
        let served = watch::Sender::new(registry.clone());
        let admission =
            admission::chain(&config.admission, &served, &authorizer, &webhook_client).map_err(text)?;
        let primary = options.ranges.iter().map(|ranges| ranges.network);
        let service_cidrs: Vec<Network> =
            primary.flat_map(|primary| [Some(primary), config.secondary_service_cidr]).flatten().collect();
        if let [primary, secondary] = service_cidrs[..]
            && primary.family() == secondary.family()
        {
            return Err(format!(
                "the Service CIDRs {primary} and {secondary} must be of different IP families"
            ));
        }
        let services =
            options.ranges.and_then(|ranges| ServiceAllocator::new(ranges, service_cidrs.clone(), &registry));
        let tokens = Arc::new(Tokens::with_config(&options.keys, &options.issuer, &config.authentication)?);
        let version = version(&options.version);
        let directives = HeaderValue::try_from(config.strict_transport_security.join("; "))
            .map_err(|error| format!("invalid Strict-Transport-Security directives: {error}"))?;
        Ok(Arc::new(ApiServer {
            engine: Engine::new(storage, caches, admission, services),
            authenticator: Authenticator::with_config(
                tokens.clone(),
                registry.clone(),
                &config.authentication,
            ),
            served,
            api_services: watch::Sender::default(),
            in_process: watch::Sender::default(),
            webhook_client,
            proxy: watch::Sender::new(options.proxy),
            retired_cas: RetiredCas::default(),
            registry,
            authorizer,
            tokens,
            audit: options.audit.map(Arc::new),
            tracer: OnceLock::new(),
            id: OnceLock::new(),
            documents: OpenApiCache::default(),
            flow_control: FlowControl::new(options.seats),
            request_timeout: config.request_timeout.unwrap_or(REQUEST_TIMEOUT).min(MAX_REQUEST_TIMEOUT),
            prefers_external_ip: config.prefers_external_ip,
            runtime_config: config.runtime_config,
            peers: config.peer_ca_bundle.map(Peers::new),
            strict_transport_security: Some(directives).filter(|directives| !directives.is_empty()),
            namespace_grace_period: config.namespace_grace_period,
            controllers: config.controllers,
            log_blocked_for: config.log_blocked_for,
            zpages: ZPages::new("kube-apiserver", crate::object::text(&version, "gitVersion"), config.flags),
            version,
            address: options.address,
            reached: options.reached,
            master_lease: Mutex::default(),
            endpoint_ready: Mutex::new(watch::channel(true).1),
            is_only_server: Mutex::new(false),
            component_leases: Mutex::default(),
            service_cidrs,
            stop: options.stop,
            ca_bundle: watch::Sender::new(options.authorities),
            prepared: AtomicBool::new(false),
            crds_loaded: watch::Sender::new(false),
            api_services_loaded: AtomicBool::new(false),
            api_services_registered: watch::Sender::new(false),
            datastore_lost: Mutex::new(watch::channel(false).1),
        }))
    }

    /// Replaces the ServiceAccount keys, the published CA bundle and the front-proxy certificate.
    ///
    /// # Errors
    /// A key is invalid; nothing is replaced then.
    pub fn renew(&self, keys: &ServiceKeys, ca_bundle: String, proxy: FrontProxy) -> Result<(), String> {
        self.tokens.replace(keys)?;
        self.webhook_client.set_front_proxy(Some(proxy.clone()));
        if let Some(old) = self.proxy.borrow().clone().filter(|old| *old != proxy) {
            self.retired_cas.retire(old);
        }
        self.proxy.send_replace(Some(proxy));
        self.ca_bundle.send_replace(ca_bundle);
        Ok(())
    }

    /// Sets the dialer for kubelets and pods. Without one, logs, exec and the proxies return 503,
    /// and webhooks are dialed directly.
    pub fn set_node_dialer(&self, dialer: Arc<dyn NodeDialer>) {
        self.webhook_client.set_dialer(dialer);
    }

    /// Serves a group and version from this process whenever their APIService exists and has no Service.
    ///
    /// The caller keeps the storages alive: they are held weakly, since they may hold clients of this server.
    pub fn install_api(&self, group: &str, version: &str, storages: &[Arc<dyn rest::Storage>]) {
        self.in_process
            .send_modify(|all| all.insert(0, Arc::new(InProcessApi::new(group, version, storages))));
    }

    /// Replaces the keys that encrypt and decrypt Secrets.
    pub fn encrypt_with(&self, keys: Keys) {
        self.engine.storage.use_keys(keys);
    }

    /// Waits until no write of a Secret is in flight that began before [`ApiServer::encrypt_with`].
    pub async fn drain_secret_writes(&self) {
        self.engine.storage.drain_secret_writes().await;
    }

    /// Refuses writes of Secrets unless the datastore has `record`, which holds their keys, at `revision` or later.
    /// For a database that may lose its last commits.
    pub fn require_stored_keys(&self, record: &str, revision: i64) {
        self.engine.storage.require_stored_keys(record, revision);
    }

    /// Sends events to the audit webhook until shutdown, and then those that are left. Returns at once without one.
    pub async fn run_audit_webhook(&self) {
        if let Some(webhook) = self.audit.as_ref().and_then(|audit| audit.webhook.as_ref()) {
            webhook.run(self.stop.clone()).await;
        }
    }

    /// Replaces [`Config::encryption`].
    pub fn set_encryption_config(&self, config: EncryptionConfig) {
        self.engine.storage.use_encryption_config(config);
    }

    /// Decrypts a stored value in place. If no key fits, it is left unchanged.
    ///
    /// # Errors
    /// A KMS plugin failed.
    pub async fn decrypt(&self, kv: &mut skiff_store_api::pb::mvccpb::KeyValue) -> crate::error::Result<()> {
        self.engine.storage.decrypt(kv).await
    }

    /// Re-encrypts the Secrets that do not use the current key; returns how many it rewrote.
    ///
    /// # Errors
    /// Storage errors; a Secret is encrypted with an unknown key.
    pub async fn encrypt_again(&self) -> crate::error::Result<u64> {
        self.engine.storage.reencrypt().await
    }

    /// The resources that are served now.
    pub(crate) fn registry(&self) -> Arc<Registry> {
        self.served.borrow().clone()
    }

    /// Those of them that discovery and OpenAPI show.
    pub(crate) fn published(&self) -> Arc<Registry> {
        self.runtime_config.filter(self.registry())
    }

    /// An object of a built-in resource in version `v1`.
    pub(crate) fn target(
        &self,
        group: &str,
        plural: &str,
        namespace: &str,
        name: &str,
    ) -> crate::error::Result<Target> {
        Target::builtin(&self.registry, group, plural, namespace, name)
    }

    pub(crate) fn is_prepared(&self) -> bool {
        self.prepared.load(Ordering::Acquire)
    }

    /// Whether a stored CRD or APIService may not be served yet. Ask this before looking at what is served.
    pub(crate) fn is_loading_apis(&self) -> bool {
        !*self.crds_loaded.borrow() || !self.api_services_loaded.load(Ordering::Acquire)
    }

    /// Waits until [`ApiServer::run`] serves the CRDs that were stored at the start, or until shutdown.
    pub async fn wait_for_crds(&self) {
        self.wait_for_step(&self.crds_loaded).await;
    }

    /// Waits until [`ApiServer::run`] has been through the local APIServices, as `/readyz` does, or until shutdown.
    pub async fn wait_for_api_services(&self) {
        self.wait_for_step(&self.api_services_registered).await;
    }

    async fn wait_for_step(&self, step: &watch::Sender<bool>) {
        let (mut done, mut stop) = (step.subscribe(), self.stop.clone());
        tokio::select! {
            _ = async { done.wait_for(|done| *done).await.is_ok() } => {}
            true = async { stop.wait_for(|stop| *stop).await.is_ok() } => {}
        }
    }

    /// The OIDC discovery document of the ServiceAccount issuer.
    pub(crate) fn issuer(&self) -> Value {
        self.tokens.discovery(&self.address)
    }
}

fn version(own: &str) -> Value {
    let release =
        if own.starts_with('v') { own.to_owned() } else { format!("v{MAJOR}.{MINOR}.0+skiff{own}") };
    json!({
        "major": MAJOR,
        "minor": MINOR,
        "emulationMajor": MAJOR,
        "emulationMinor": MINOR,
        "minCompatibilityMajor": MAJOR,
        "minCompatibilityMinor": "35",
        "gitVersion": release,
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, platform()),
    })
}

/// The CPU architecture, by its Go name.
fn platform() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
