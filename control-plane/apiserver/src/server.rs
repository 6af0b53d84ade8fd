//! The server: its options, its parts, its life.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use skiff_store::Store;
use tokio::sync::watch;

use crate::admission::{self, AdmissionConfig};
use crate::aggregation::ApiServices;
use crate::audit::Audit;
use crate::auth::{AuthenticationConfig, Authenticator, Authorizer, ServiceKeys, Tokens};
use crate::cache::Caches;
use crate::egress::NodeDialer;
use crate::engine::{Engine, Ranges, ServiceAllocator};
use crate::flowcontrol::FlowControl;
use crate::openapi_cache::OpenApiCache;
use crate::request::Target;
use crate::resource::Registry;
use crate::storage::{EncryptionConfig, Keys, Storage};
use crate::webhook::{FrontProxy, WebhookClient};

/// The Kubernetes release whose API this is.
const MAJOR: &str = "1";
const MINOR: &str = "36";

/// What a server is made of.
pub struct Options {
    /// Where objects are kept.
    pub store: Arc<dyn Store>,
    /// The keys of service accounts' tokens.
    pub keys: ServiceKeys,
    /// The keys that secrets are encrypted with in the store.
    pub encryption: Keys,
    /// Writes down who does what; none where nobody wants that.
    pub audit: Option<Audit>,
    /// The authorities of this server's certificate, as PEM: pods are told of them.
    pub authorities: String,
    /// Who this server is to programs that serve APIs behind it; none where there are no such programs.
    pub proxy: Option<FrontProxy>,
    /// Who makes these tokens, as they say it: a URL.
    pub issuer: String,
    /// Where clients reach this server: host and port.
    pub address: String,
    /// Where this server listens, as the service `kubernetes` leads there; none for no such service.
    pub reached: Option<SocketAddr>,
    /// Addresses and ports of services; none where they get none.
    pub ranges: Option<Ranges>,
    /// Requests that are worked on at a time; [`SEATS`](crate::fairness::SEATS) where nothing speaks for another number.
    pub seats: usize,
    /// The version of this program.
    pub version: String,
    /// True when the server is to end: watches end then.
    pub stop: watch::Receiver<bool>,
}

/// What the flags of upstream's kube-apiserver configure; by default as in K3s.
#[derive(Default)]
#[non_exhaustive]
pub struct Config {
    /// The admission plugins.
    pub admission: AdmissionConfig,
    /// How requests are authenticated.
    pub authentication: AuthenticationConfig,
    /// Encryption at rest, beside [`Options::encryption`].
    pub encryption: EncryptionConfig,
}

/// Serves the Kubernetes API.
pub struct ApiServer {
    /// The built-in resources.
    pub(crate) registry: Arc<Registry>,
    /// All that are served now.
    pub(crate) served: watch::Sender<Arc<Registry>>,
    /// What other programs serve below the same address.
    pub(crate) api_services: watch::Sender<Arc<ApiServices>>,
    /// Asks them, and others.
    pub(crate) webhook_client: Arc<WebhookClient>,
    pub(crate) proxy: watch::Sender<Option<FrontProxy>>,
    pub(crate) engine: Engine,
    pub(crate) authenticator: Authenticator,
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) audit: Option<Arc<Audit>>,
    pub(crate) documents: OpenApiCache,
    pub(crate) flow_control: FlowControl,
    pub(crate) version: Value,
    pub(crate) address: String,
    pub(crate) reached: Option<SocketAddr>,
    pub(crate) ranges: Option<Ranges>,
    pub(crate) stop: watch::Receiver<bool>,
    pub(crate) ca_bundle: watch::Sender<String>,
    pub(crate) prepared: AtomicBool,
}

impl ApiServer {
    /// Puts one together. It serves at once; [`ApiServer::prepare`] must run beside.
    ///
    /// # Errors
    /// A sentence: a key cannot be used.
    pub fn new(options: Options) -> Result<Arc<ApiServer>, String> {
        ApiServer::with_config(options, Config::default())
    }

    /// The same, configured otherwise than by default.
    ///
    /// # Errors
    /// As [`ApiServer::new`].
    pub fn with_config(options: Options, config: Config) -> Result<Arc<ApiServer>, String> {
        let registry = Arc::new(Registry::builtin());
        let storage = Storage::new(options.store);
        storage.use_keys(options.encryption);
        storage.use_encryption_config(config.encryption);
        let text = |error: crate::error::Error| error.to_string();
        let webhook_client = Arc::new(WebhookClient::new(&registry).map_err(text)?);
        webhook_client.set_front_proxy(options.proxy.clone());
        let caches = Caches::new(storage.clone(), webhook_client.clone());
        let authorizer = Arc::new(Authorizer::new(&registry, &caches).map_err(text)?);
        let served = watch::Sender::new(registry.clone());
        let admission =
            admission::chain(&config.admission, &served, &authorizer, &webhook_client).map_err(text)?;
        let addresses = registry.get("networking.k8s.io", "v1", "ipaddresses").cloned();
        let services = options.ranges.clone().zip(addresses);
        let services = services.map(|(ranges, addresses)| ServiceAllocator { ranges, addresses });
        let tokens = Arc::new(Tokens::with_config(&options.keys, &options.issuer, &config.authentication)?);
        Ok(Arc::new(ApiServer {
            engine: Engine::new(storage, caches, admission, services),
            authenticator: Authenticator::with_config(
                tokens.clone(),
                registry.clone(),
                &config.authentication,
            ),
            served,
            api_services: watch::Sender::default(),
            webhook_client,
            proxy: watch::Sender::new(options.proxy),
            registry,
            authorizer,
            tokens,
            audit: options.audit.map(Arc::new),
            documents: OpenApiCache::default(),
            flow_control: FlowControl::new(options.seats),
            version: version(&options.version),
            address: options.address,
            reached: options.reached,
            ranges: options.ranges,
            stop: options.stop,
            ca_bundle: watch::Sender::new(options.authorities),
            prepared: AtomicBool::new(false),
        }))
    }

    /// Uses other keys for service accounts from now on, tells pods of other authorities, and shows another
    /// certificate to programs behind this server.
    ///
    /// # Errors
    /// A sentence: a key cannot be used. The old ones are kept then.
    pub fn renew(&self, keys: &ServiceKeys, ca_bundle: String, proxy: FrontProxy) -> Result<(), String> {
        self.tokens.replace(keys)?;
        self.webhook_client.set_front_proxy(Some(proxy.clone()));
        self.proxy.send_replace(Some(proxy));
        self.ca_bundle.send_replace(ca_bundle);
        Ok(())
    }

    /// Reaches kubelets and pods through this dialer from now on. Without one, logs, exec and the proxies answer
    /// 503, and webhooks are dialed directly.
    pub fn set_node_dialer(&self, dialer: Arc<dyn NodeDialer>) {
        self.webhook_client.set_dialer(dialer);
    }

    /// Encrypts secrets with these keys from now on, and reads what they have encrypted.
    pub fn encrypt_with(&self, keys: Keys) {
        self.engine.storage.use_keys(keys);
    }

    /// Replaces [`Config::encryption`].
    pub fn set_encryption_config(&self, config: EncryptionConfig) {
        self.engine.storage.use_encryption_config(config);
    }

    /// Writes all secrets anew that are not encrypted as they would be now; answers how many that were.
    ///
    /// # Errors
    /// The store's; a secret is encrypted with a key that is not there.
    pub async fn encrypt_again(&self) -> crate::error::Result<u64> {
        self.engine.storage.reencrypt().await
    }

    /// The resources that are served now.
    pub(crate) fn registry(&self) -> Arc<Registry> {
        self.served.borrow().clone()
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

    /// What others need to check tokens that are made here.
    pub(crate) fn issuer(&self) -> Value {
        self.tokens.discovery(&self.address)
    }
}

fn version(own: &str) -> Value {
    json!({
        "major": MAJOR,
        "minor": MINOR,
        "emulationMajor": MAJOR,
        "emulationMinor": MINOR,
        "minCompatibilityMajor": MAJOR,
        "minCompatibilityMinor": "35",
        "gitVersion": format!("v{MAJOR}.{MINOR}.0+skiff{own}"),
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, platform()),
    })
}

/// The processor, by the name that container images go by.
fn platform() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
