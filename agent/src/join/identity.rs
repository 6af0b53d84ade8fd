//! A joined node's identity.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, RwLock};
use rustls::ClientConfig;
use rustls::client::ResolvesClientCert;
use rustls::server::ResolvesServerCert;
use skiff_token::{CaBundle, Token, wire};
use tokio::time::sleep;

use super::certificates::{self, Certificate, Request};
use super::http::{Ask, Client};
use super::joined::{self, Joined};
use super::live::Live;
use super::{JoinError, JoinOptions, Kind, TlsSource, node_password, trust};
use crate::backoff::Backoff;
use crate::files::{self, Readers};

const SERVER_CA: &str = "server-ca.crt";
const CLIENT_CA: &str = "client-ca.crt";
/// A certificate that becomes valid this soon is not replaced.
const MAX_SKEW: Duration = Duration::from_secs(60);

/// A joined node's identity: its trusted CAs and its certificates.
#[derive(Debug)]
pub struct Identity {
    pub(super) options: JoinOptions,
    /// The options' token, until [`Identity::rejoin`] replaces it.
    token: RwLock<Token>,
    password: String,
    trusted: RwLock<Trusted>,
    live: Vec<(Kind, Arc<Live>)>,
}

#[derive(Debug)]
struct Trusted {
    /// The CA of servers and kubelet ports.
    servers: CaBundle,
    /// The client CA.
    clients: CaBundle,
    /// Presents the node's certificate.
    tls: Arc<ClientConfig>,
}

/// A certificate's validity period.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CertificateStatus {
    /// Which one.
    pub kind: Kind,
    /// Valid from.
    pub not_before: SystemTime,
    /// Expiry.
    pub not_after: SystemTime,
}

/// The credential for a CSR.
enum Right {
    Token,
    /// The node's certificate, presented by this TLS config.
    Certificate(Arc<ClientConfig>),
}

impl Identity {
    /// Joins, or resumes an earlier join from disk. Retries temporary errors.
    ///
    /// # Errors
    /// A permanent error; see [`JoinError::is_temporary`].
    pub async fn join(options: JoinOptions) -> Result<Arc<Self>, JoinError> {
        let mut backoff = Backoff::new(options.retry_first, options.retry_most);
        loop {
            match Self::join_once(options.clone()).await {
                Err(error) if error.is_temporary() => {
                    tracing::warn!(%error, "failed to join the cluster; retrying");
                    sleep(backoff.pause()).await;
                }
                joined => return joined,
            }
        }
    }

    /// Joins, or resumes an earlier join from disk.
    ///
    /// # Errors
    /// Gives the cause and the remedy.
    pub async fn join_once(options: JoinOptions) -> Result<Arc<Self>, JoinError> {
        let last = Joined::read(&options.dir)?;
        let kept = kept_trust(&options, last.as_ref())?;
        let before = kept.is_some() && last.is_some_and(|last| last.is_of(&options));
        Self::join_with(options, kept, before).await
    }

    /// The identity of an earlier join, without contacting a server, even if its certificates are out of date or for
    /// other addresses. `None` if this node has none in this cluster.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn resume(options: JoinOptions) -> Result<Option<Arc<Self>>, JoinError> {
        let Some(last) = Joined::read(&options.dir)?.filter(|last| last.node == options.node.name) else {
            return Ok(None);
        };
        let bundles = kept_trust(&options, Some(&last))?.zip(kept_bundle(&options.dir.join(CLIENT_CA))?);
        let Some((servers, clients)) = bundles else { return Ok(None) };
        let mut live = Vec::new();
        for kind in Kind::ALL {
            let Some(certificate) = certificates::load(&options.dir, kind)? else { return Ok(None) };
            live.push((kind, Live::new(certificate)));
        }
        let (token, password) =
            (RwLock::new(options.token.clone()), node_password(&options.node.password_file)?);
        let tls = trust::trusting(servers.certificates(), own(&live))?;
        Ok(Some(Arc::new(Identity {
            options,
            token,
            password,
            trusted: RwLock::new(Trusted { servers, clients, tls }),
            live,
        })))
    }

    /// After [`Identity::resume`], joins as soon as a server is reachable. It must end before renewal starts.
    pub async fn finish_join(&self) {
        if let Err(error) = Self::join(self.options.clone()).await.and_then(|fresh| self.adopt(&fresh)) {
            tracing::warn!(%error, "failed to join again; keeping the saved certificates");
        }
    }

    /// Joins with the token, ignoring saved state: for a node whose server is known to be up.
    ///
    /// # Errors
    /// Gives the cause and the remedy.
    pub async fn join_afresh(options: JoinOptions) -> Result<Arc<Self>, JoinError> {
        Self::join_with(options, None, false).await
    }

    /// Rejoins with another token, and replaces CAs and certificates in place. Never call it while
    /// [`Identity::keep_renewed`] is polled: both write the same files.
    ///
    /// # Errors
    /// Gives the cause and the remedy; the current identity is unchanged.
    pub async fn rejoin(&self, token: Token) -> Result<(), JoinError> {
        let fresh = Self::join_afresh(JoinOptions { token: token.clone(), ..self.options.clone() }).await?;
        self.adopt(&fresh)?;
        *self.token.write() = token;
        Ok(())
    }

    fn adopt(&self, fresh: &Identity) -> Result<(), JoinError> {
        let (servers, clients) = (fresh.authorities(), fresh.client_ca());
        let tls = trust::trusting(servers.certificates(), own(&self.live))?;
        for ((_, live), (_, new)) in self.live.iter().zip(&fresh.live) {
            live.set(new.get());
        }
        *self.trusted.write() = Trusted { servers, clients, tls };
        Ok(())
    }

    /// `kept` is the saved server CA; `before` is true if the saved certificates are this node's.
    async fn join_with(
        options: JoinOptions,
        kept: Option<CaBundle>,
        before: bool,
    ) -> Result<Arc<Self>, JoinError> {
        let password = node_password(&options.node.password_file)?;
        let servers = match kept {
            Some(kept) => kept,
            None => trust::establish(&options).await?,
        };
        let token = options.token.clone();
        let csr_client =
            CsrClient { options: &options, token: token.clone(), password: &password, servers: &servers };
        let known = if before { kept_bundle(&options.dir.join(CLIENT_CA))? } else { None };
        let clients = match known {
            Some(clients) => clients,
            None => {
                let clients = csr_client.client_authorities(Right::Token).await?;
                // The token is valid. Invalidate the saved state until all of it is replaced.
                files::remove(&options.dir.join(joined::FILE))?;
                keep_bundles(&options.dir, &servers, &clients)?;
                clients
            }
        };
        let mut live = Vec::new();
        for kind in Kind::ALL {
            let kept = if before { certificates::load(&options.dir, kind)? } else { None };
            let certificate = match kept.filter(|kept| kept.is_fresh(SystemTime::now())) {
                Some(kept) => kept,
                None => csr_client.certificate(kind, Right::Token).await?,
            };
            live.push((kind, Live::new(certificate)));
        }
        Joined::new(&options, &servers).keep(&options.dir)?;
        let tls = trust::trusting(servers.certificates(), own(&live))?;
        let trusted = RwLock::new(Trusted { servers, clients, tls });
        Ok(Arc::new(Identity { options, token: RwLock::new(token), password, trusted, live }))
    }

    /// A TLS config that trusts only the cluster CA and presents the node's latest certificate.
    #[must_use]
    pub fn tls(self: &Arc<Self>) -> TlsSource {
        let identity = self.clone();
        Arc::new(move || identity.trusted.read().tls.clone())
    }

    /// The same with the certificate of another kind, such as kube-proxy's.
    #[must_use]
    pub fn tls_as(self: &Arc<Self>, kind: Kind) -> Option<TlsSource> {
        let (own, certificate) = (self.tls(), self.client_certificate(kind)?);
        // Clients reconnect when they are handed another config, so one is derived only when the CAs change.
        let derived = Mutex::new(None::<(Arc<ClientConfig>, Arc<ClientConfig>)>);
        Some(Arc::new(move || {
            let own = own();
            let mut derived = derived.lock();
            derived.take_if(|(from, _)| !Arc::ptr_eq(from, &own));
            let (_, config) = derived.get_or_insert_with(|| {
                let mut config = ClientConfig::clone(&own);
                config.client_auth_cert_resolver = certificate.clone();
                // A resumed session would stand for the node's own certificate.
                config.resumption = rustls::client::Resumption::disabled();
                (own, Arc::new(config))
            });
            config.clone()
        }))
    }

    /// Presents the latest certificate of a kind to servers.
    #[must_use]
    pub fn client_certificate(&self, kind: Kind) -> Option<Arc<dyn ResolvesClientCert>> {
        self.live(kind).map(|live| live as Arc<dyn ResolvesClientCert>)
    }

    /// Presents the latest certificate of a kind to clients.
    #[must_use]
    pub fn server_certificate(&self, kind: Kind) -> Option<Arc<dyn ResolvesServerCert>> {
        self.live(kind).map(|live| live as Arc<dyn ResolvesServerCert>)
    }

    /// The cluster's CA bundle.
    #[must_use]
    pub fn authorities(&self) -> CaBundle {
        self.trusted.read().servers.clone()
    }

    /// The client CA, which verifies an API server that calls the kubelet.
    #[must_use]
    pub fn client_ca(&self) -> CaBundle {
        self.trusted.read().clients.clone()
    }

    /// Each certificate's validity period.
    #[must_use]
    pub fn status(&self) -> Vec<CertificateStatus> {
        let of = |(kind, live): &(Kind, Arc<Live>)| {
            let Certificate { not_before, not_after, .. } = live.get();
            CertificateStatus { kind: *kind, not_before, not_after }
        };
        self.live.iter().map(of).collect()
    }

    /// The key and certificate directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.options.dir
    }

    /// The certificates due for renewal: near expiry, dated in the future, or their CA was rotated.
    pub(super) fn due(&self, now: SystemTime) -> Vec<Kind> {
        let trusted = self.trusted.read();
        let is_due = |kind: Kind, certificate: &Certificate| {
            let authorities = if kind == Kind::ServingKubelet { &trusted.servers } else { &trusted.clients };
            certificate.renew_at() <= now
                || certificate.not_before > now + MAX_SKEW
                || !certificate.is_by(authorities)
        };
        self.live.iter().filter(|(kind, live)| is_due(*kind, &live.get())).map(|(kind, _)| *kind).collect()
    }

    /// The next renewal time, and the shortest certificate lifetime.
    pub(super) fn pace(&self) -> (SystemTime, Duration) {
        let all: Vec<Certificate> = self.live.iter().map(|(_, live)| live.get()).collect();
        let next = all.iter().map(Certificate::renew_at).min().unwrap_or(SystemTime::UNIX_EPOCH);
        (next, all.iter().map(Certificate::life).min().unwrap_or_default())
    }

    /// Renews a certificate, authenticating with the node's certificate, or with the token if that
    /// is rejected.
    pub(super) async fn renew(&self, kind: Kind) -> Result<(), JoinError> {
        let (servers, tls) = self.trust();
        let csr_client = self.csr_client(&servers);
        let renewed = match csr_client.certificate(kind, Right::Certificate(tls)).await {
            // E.g. it expired while offline, or the node was deleted.
            Err(error) => {
                tracing::debug!(%error, "the node's client certificate was rejected; trying the token");
                csr_client.certificate(kind, Right::Token).await
            }
            renewed => renewed,
        }?;
        if let Some(live) = self.live(kind) {
            live.set(renewed);
        }
        Ok(())
    }

    /// Reclaims the node's name if the Node was deleted since the last join, as a K3s agent does at each start: the
    /// kubelet is about to register it, and anyone can claim a free name. Returns once a server responds.
    pub async fn reclaim_name(self: Arc<Self>) {
        let mut backoff = Backoff::new(self.options.retry_first, self.options.retry_most);
        loop {
            match self.claim_name().await {
                Ok(()) => {
                    // It replaces the certificates if they are those of an earlier password.
                    self.is_accepted().await;
                    return;
                }
                Err(error) if error.is_temporary() => sleep(backoff.pause()).await,
                Err(error) => {
                    if !self.recover_name().await {
                        tracing::warn!(%error, "the cluster did not confirm this node's name and password");
                    }
                    return;
                }
            }
        }
    }

    /// Confirms the node's name with its certificate, or claims a free one with the token.
    pub(super) async fn claim_name(&self) -> Result<(), JoinError> {
        let path = format!("{}{}", wire::PREFIX, wire::NODE_CLAIM);
        match self.post(&path, Vec::new()).await {
            Err(JoinError::WrongToken) => self
                .csr_client(&self.authorities())
                .ask(&path, Right::Token, Some(Vec::new()))
                .await
                .map(drop),
            claimed => claimed.map(drop),
        }
    }

    /// Sends a POST with the node's certificate and password.
    pub(super) async fn post(&self, path: &str, body: Vec<u8>) -> Result<Vec<u8>, JoinError> {
        let (servers, tls) = self.trust();
        self.csr_client(&servers).ask(path, Right::Certificate(tls), Some(body)).await
    }

    /// Requests a supervisor route; returns the request path and the response.
    pub(crate) async fn ask_supervisor(&self, route: &str) -> Result<(String, Vec<u8>), JoinError> {
        let (servers, tls) = self.trust();
        let csr_client = self.csr_client(&servers);
        let path = format!("{}{route}", wire::PREFIX);
        let body = csr_client.ask(&path, Right::Certificate(tls), None).await?;
        Ok((path, body))
    }

    /// Fetches the CA bundle over a connection verified by the current one, and trusts it from then
    /// on: the token's hash only bootstraps trust.
    pub(super) async fn refresh_authorities(&self) -> Result<(), JoinError> {
        let (known, tls) = self.trust();
        let servers = trust::fetch(&self.options, known.certificates()).await?;
        let csr_client = self.csr_client(&known);
        let clients = match csr_client.client_authorities(Right::Certificate(tls)).await {
            Err(_) => csr_client.client_authorities(Right::Token).await,
            clients => clients,
        }?;
        if servers == known && clients == self.trusted.read().clients {
            return Ok(());
        }
        let tls = trust::trusting(servers.certificates(), own(&self.live))?;
        keep_bundles(&self.options.dir, &servers, &clients)?;
        *self.trusted.write() = Trusted { servers, clients, tls };
        tracing::info!("the cluster's CAs have changed; trusting the new ones");
        Ok(())
    }

    /// The trusted CAs, and a TLS config that presents the node's certificate.
    fn trust(&self) -> (CaBundle, Arc<ClientConfig>) {
        let trusted = self.trusted.read();
        (trusted.servers.clone(), trusted.tls.clone())
    }

    fn csr_client<'a>(&'a self, servers: &'a CaBundle) -> CsrClient<'a> {
        CsrClient {
            options: &self.options,
            token: self.token.read().clone(),
            password: &self.password,
            servers,
        }
    }

    fn live(&self, kind: Kind) -> Option<Arc<Live>> {
        self.live.iter().find(|(of, _)| *of == kind).map(|(_, live)| live.clone())
    }
}

fn own(live: &[(Kind, Arc<Live>)]) -> Option<Arc<dyn ResolvesClientCert>> {
    let own = live.iter().find(|(kind, _)| *kind == Kind::ClientKubelet)?;
    Some(own.1.clone())
}

/// The saved CAs, if the token matches them or is the one used to join.
fn kept_trust(options: &JoinOptions, last: Option<&Joined>) -> Result<Option<CaBundle>, JoinError> {
    let Some(bundle) = kept_bundle(&options.dir.join(SERVER_CA))? else { return Ok(None) };
    let is_for = |hash| bundle.vouched_by(hash).is_some() || last.is_some_and(|last| last.is_by(hash));
    if options.token.ca_hash.is_none_or(is_for) {
        return Ok(Some(bundle));
    }
    tracing::warn!("the token belongs to a different cluster than the node was in; joining it");
    Ok(None)
}

/// A CA bundle saved by the last run.
fn kept_bundle(file: &Path) -> Result<Option<CaBundle>, JoinError> {
    let Some(pem) = files::read(file, CaBundle::MAX_BYTES as u64)? else { return Ok(None) };
    let read = CaBundle::from_pem(pem);
    if let Err(error) = &read {
        tracing::warn!(file = %file.display(), %error, "ignoring the saved CA bundle");
    }
    Ok(read.ok())
}

fn keep_bundles(dir: &Path, servers: &CaBundle, clients: &CaBundle) -> Result<(), JoinError> {
    files::write(&dir.join(SERVER_CA), servers.pem(), Readers::All)?;
    Ok(files::write(&dir.join(CLIENT_CA), clients.pem(), Readers::All)?)
}

/// Requests certificates.
struct CsrClient<'a> {
    options: &'a JoinOptions,
    token: Token,
    password: &'a str,
    servers: &'a CaBundle,
}

impl CsrClient<'_> {
    async fn client_authorities(&self, right: Right) -> Result<CaBundle, JoinError> {
        let path = format!("{}{}", wire::PREFIX, wire::CLIENT_CA);
        let body = self.ask(&path, right, None).await?;
        Ok(CaBundle::from_pem(body)?)
    }

    async fn certificate(&self, kind: Kind, right: Right) -> Result<Certificate, JoinError> {
        let request = Request::make(&self.options.node.name)?;
        let path = format!("{}/{}.crt", wire::PREFIX, kind.name());
        let pem = self.ask(&path, right, Some(request.csr)).await?;
        let certificate = Certificate::read(&pem, request.key_pem.as_bytes())
            .map_err(|problem| JoinError::Answer { path, problem })?;
        // Temporary: the server may have booted in the past.
        if certificate.not_after <= SystemTime::now() {
            let error = std::io::Error::other(
                "it issued an expired certificate; check the clocks of this node and the server",
            );
            return Err(JoinError::Unreachable { server: self.options.server.to_string(), error });
        }
        certificates::save(&self.options.dir, kind, &pem, &request.key_pem)?;
        Ok(certificate)
    }

    async fn ask(&self, path: &str, right: Right, csr: Option<Vec<u8>>) -> Result<Vec<u8>, JoinError> {
        let JoinOptions { server, node, request_timeout, .. } = self.options;
        let (tls, authorization) = match right {
            Right::Certificate(tls) => (tls, None),
            Right::Token => {
                let credentials = self.token.credentials.clone().or_user("node");
                (trust::trusting(self.servers.certificates(), None)?, Some(credentials.authorization()))
            }
        };
        let addresses: Vec<String> = node.addresses.iter().map(ToString::to_string).collect();
        let headers = vec![
            (wire::NODE_NAME, node.name.clone()),
            (wire::NODE_PASSWORD, self.password.to_owned()),
            (wire::NODE_IP, addresses.join(",")),
        ];
        let client = Client { server, tls, timeout: *request_timeout };
        let answer = client.ask(path, Ask { authorization, headers, csr }).await?;
        if let Some(reason) = answer.refused() {
            return Err(JoinError::refused(reason, &node.name, node.password_file.display().to_string()));
        }
        Ok(answer.good()?.to_vec())
    }
}
