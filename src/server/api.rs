//! Wires the API server to the supervisor's port, PKI and encryption keys. K3s: `apiServer` of
//! `pkg/daemons/control/server.go`.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use skiff_apiserver::auth::{FrontProxyName, ServiceKeys, X509Identity};
use skiff_apiserver::storage::Keys;
use skiff_apiserver::{ApiServer, FrontProxy, Options};
use skiff_control_plane::files;
use skiff_control_plane::maintenance::ApiServerKeys;
use skiff_control_plane::pki::{Ca, CertificateInfo, Pki};
use skiff_control_plane::supervisor::{ClientCertificate, EncryptAgain, Role};
use skiff_control_plane::token::Encryption;
use skiff_controllers::{Authority, Signer};
use skiff_store::Store;

use super::apiserver_args::ServiceKeyFiles;
use super::audit::AuditLog;
use super::config::Config;
use skiff_net::serve::Stop;
use skiff_net::tls::{FrontProxyCertificate, UntrustedCertificate};

/// As upstream's. `kubectl delete -f` still finds the objects that follow their Namespace in a manifest, and the
/// other servers stop admitting new ones.
const NAMESPACE_GRACE_PERIOD: Duration = Duration::from_secs(5);

/// Creates the API server; `None` on an etcd-only server.
///
/// # Errors
/// A key or a setting cannot be used.
pub(super) fn start(
    config: &Config,
    address: &str,
    pki: &Pki,
    store: Arc<dyn Store>,
    encryption: &Encryption,
    stop: &Stop,
) -> Result<Option<Arc<ApiServer>>, String> {
    if config.role == Role::Store {
        return Ok(None);
    }
    let server: SocketAddr = address.parse().map_err(|e| format!("invalid server address {address}: {e}"))?;
    let options = Options {
        store,
        keys: keys(pki, &config.apiserver.service_keys)?,
        encryption: encryption_keys(encryption)?,
        audit: config.apiserver.audit.as_ref().map(AuditLog::open).transpose()?,
        authorities: server_ca(pki)?,
        proxy: Some(proxy(pki)?),
        issuer: format!("https://kubernetes.default.svc.{}", config.cluster_domain),
        address: address.to_owned(),
        reached: Some(server),
        ranges: Some(config.network.ranges.clone()),
        seats: config.apiserver.seats(),
        version: skiff_kubelet::VERSION.to_owned(),
        stop: stop.receiver(),
    };
    let mut settings = config.apiserver.load()?;
    settings.secondary_service_cidr = config.network.service_cidrs.get(1).copied();
    settings.egress_selector_mode = config.network.egress_selector_mode;
    settings.peer_ca_bundle = config.apiserver.peer_ca_bundle();
    settings.namespace_grace_period = NAMESPACE_GRACE_PERIOD;
    settings.controllers = config.controller_manager.controllers.clone();
    ApiServer::with_config(options, settings).map(Some)
}

fn keys(pki: &Pki, files: &ServiceKeyFiles) -> Result<ServiceKeys, String> {
    let keys = files.apply(pki.service_keys()?)?;
    Ok(ServiceKeys { signing: keys.signing, checking: keys.checking })
}

fn encryption_keys(encryption: &Encryption) -> Result<Keys, String> {
    let keys = encryption.keys.iter().map(|key| Ok((key.name.clone(), key.secret()?)));
    Keys::new(keys.collect::<Result<Vec<_>, String>>()?, encryption.enabled)
}

/// Lets a supervisor have all secrets re-encrypted.
pub(super) fn encrypt_again(api: &Arc<ApiServer>) -> EncryptAgain {
    let api = Arc::downgrade(api);
    Box::new(move || {
        let api = api.upgrade();
        Box::pin(async move {
            let api = api.ok_or("the server is shutting down")?;
            api.encrypt_again().await.map_err(|error| error.to_string())
        })
    })
}

fn server_ca(pki: &Pki) -> Result<String, String> {
    String::from_utf8(pki.bundle(Ca::Server)?).map_err(|e| format!("the CA bundle is not valid UTF-8: {e}"))
}

/// The front proxy identity, for aggregated API servers.
fn proxy(pki: &Pki) -> Result<FrontProxy, String> {
    let text = |bytes| {
        String::from_utf8(bytes).map_err(|error| format!("a certificate is not valid UTF-8: {error}"))
    };
    let read = |ending| {
        let path = pki.file("client-auth-proxy", ending);
        text(files::read(&path)?.ok_or_else(|| format!("{} is missing", path.display()))?)
    };
    Ok(FrontProxy {
        certificate: read("crt")?,
        key: read("key")?,
        name: "system:auth-proxy".to_owned(),
        authorities: text(pki.bundle(Ca::RequestHeader)?)?,
        clients: text(pki.bundle(Ca::Client)?)?,
    })
}

/// Applies key and CA rotations to the API server.
pub(super) struct KeyUpdater(pub(super) Arc<ApiServer>, pub(super) ServiceKeyFiles);

impl ApiServerKeys for KeyUpdater {
    fn reload_pki(&self, pki: &Pki) -> Result<(), String> {
        self.0.renew(&keys(pki, &self.1)?, server_ca(pki)?, proxy(pki)?)
    }

    fn set_encryption(&self, encryption: &Encryption) -> Result<(), String> {
        self.0.encrypt_with(encryption_keys(encryption)?);
        Ok(())
    }

    fn require_stored_keys(&self, record: &str, revision: i64) {
        self.0.require_stored_keys(record, revision);
    }

    fn drain_writes(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.drain_secret_writes())
    }
}

/// The API server's router, with the client certificate's identity. A certificate that does not parse
/// identifies no one.
pub(super) fn router(api: &Arc<ApiServer>) -> Router {
    with_identity(api.router())
}

/// Adds that identity to each request of a router.
pub(super) fn with_identity(router: Router) -> Router {
    let identities = Arc::new(Identities::default());
    router.layer(from_fn(move |mut request: Request, next: Next| {
        if let Some(certificate) = request.extensions().get::<ClientCertificate>() {
            let (identity, not_after) = identities.of(certificate);
            if let Some(not_after) = not_after {
                ApiServer::observe_client_certificate(not_after);
            }
            request.extensions_mut().insert(identity);
        } else if request.extensions().get::<UntrustedCertificate>().is_some() {
            // Without a name it needs a token, and is not anonymous.
            request.extensions_mut().insert(X509Identity { name: String::new(), groups: Vec::new() });
        } else if let Some(proxy) = request.extensions_mut().remove::<FrontProxyCertificate>() {
            request.extensions_mut().insert(FrontProxyName(proxy.common_name));
        }
        next.run(request)
    }))
}

/// An identity, and when its certificate expires.
type ExpiringIdentity = (X509Identity, Option<SystemTime>);

/// The identities in recently seen client certificates, by their DER. The listener has verified each.
#[derive(Default)]
struct Identities(Mutex<HashMap<Box<[u8]>, ExpiringIdentity>>);

impl Identities {
    /// At this number of certificates, all are forgotten.
    const CAPACITY: usize = 1024;
    /// A larger certificate is parsed for each request.
    const MAX_CERTIFICATE_BYTES: usize = 4 << 10;

    fn of(&self, ClientCertificate(der): &ClientCertificate) -> ExpiringIdentity {
        let key: &[u8] = der;
        if let Some(identity) = self.0.lock().get(key) {
            return identity.clone();
        }
        let info = CertificateInfo::of(der).ok();
        let not_after = info.as_ref().map(|info| info.not_after);
        let (name, groups) = info.map(|info| (info.common_name, info.organizations)).unwrap_or_default();
        let identity = (X509Identity { name: name.unwrap_or_default(), groups }, not_after);
        if key.len() <= Self::MAX_CERTIFICATE_BYTES {
            let mut known = self.0.lock();
            if known.len() >= Self::CAPACITY {
                known.clear();
            }
            known.insert(key.into(), identity.clone());
        }
        identity
    }
}

/// Signs approved CertificateSigningRequests.
pub(super) struct CsrSigner(pub(super) Arc<Pki>);

impl Signer for CsrSigner {
    fn sign(
        &self,
        authority: Authority,
        request: &[u8],
        usages: &[String],
        lifetime: Option<Duration>,
    ) -> Result<String, String> {
        let ca = match authority {
            Authority::Clients => Ca::Client,
            Authority::Servers => Ca::Server,
        };
        self.0.certify(ca, request, usages, lifetime, SystemTime::now())
    }
}
