//! What a node has once it joined.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::RwLock;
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

/// What a node has once it joined: whom it trusts, and what it shows.
#[derive(Debug)]
pub struct Identity {
    pub(super) options: JoinOptions,
    /// That of the options, until [`Identity::rejoin`] brings another.
    token: RwLock<Token>,
    password: String,
    trusted: RwLock<Trusted>,
    live: Vec<(Kind, Arc<Live>)>,
}

#[derive(Debug)]
struct Trusted {
    /// Who certifies servers, and kubelets' ports.
    servers: CaBundle,
    /// Who certifies clients.
    clients: CaBundle,
    /// Shows the node's own certificate.
    tls: Arc<ClientConfig>,
}

/// How long a certificate is good.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CertificateStatus {
    /// Which one.
    pub kind: Kind,
    /// Since when.
    pub not_before: SystemTime,
    /// Until when.
    pub not_after: SystemTime,
}

/// By what right a certificate is asked for.
enum Right {
    Token,
    /// The node's own certificate, shown by these settings.
    Certificate(Arc<ClientConfig>),
}

impl Identity {
    /// Joins, or finds on disk that the node joined before. Tries again where that may help.
    ///
    /// # Errors
    /// One that trying again does not help, see [`JoinError::is_temporary`].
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

    /// Joins, or finds on disk that the node joined before.
    ///
    /// # Errors
    /// Says what is wrong and what to do.
    pub async fn join_once(options: JoinOptions) -> Result<Arc<Self>, JoinError> {
        let last = Joined::read(&options.dir)?;
        let kept = kept_trust(&options, last.as_ref())?;
        let before = kept.is_some() && last.is_some_and(|last| last.is_of(&options));
        Self::join_with(options, kept, before).await
    }

    /// Joins by the token, whatever is on disk: for a node whose server is known to be there.
    ///
    /// # Errors
    /// Says what is wrong and what to do.
    pub async fn join_afresh(options: JoinOptions) -> Result<Arc<Self>, JoinError> {
        Self::join_with(options, None, false).await
    }

    /// Joins afresh by another token, and replaces CAs and certificates in place. Never call it
    /// while [`Identity::keep_renewed`] is polled: both write the same files.
    ///
    /// # Errors
    /// Says what is wrong and what to do; what is in use stays as it is then.
    pub async fn rejoin(&self, token: Token) -> Result<(), JoinError> {
        let fresh = Self::join_afresh(JoinOptions { token: token.clone(), ..self.options.clone() }).await?;
        let (servers, clients) = (fresh.authorities(), fresh.client_ca());
        let tls = trust::trusting(servers.certificates(), own(&self.live))?;
        for ((_, live), (_, new)) in self.live.iter().zip(&fresh.live) {
            live.set(new.get());
        }
        *self.trusted.write() = Trusted { servers, clients, tls };
        *self.token.write() = token;
        Ok(())
    }

    /// `kept` is the server CA of the last run; `before` says that its certificates are this node's.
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
        let asker = Asker { options: &options, token: token.clone(), password: &password, servers: &servers };
        let known = if before { kept_bundle(&options.dir.join(CLIENT_CA))? } else { None };
        let clients = match known {
            Some(clients) => clients,
            None => {
                let clients = asker.client_authorities(Right::Token).await?;
                // The token is good. Until everything is replaced, what is there counts for nothing.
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
                None => asker.certificate(kind, Right::Token).await?,
            };
            live.push((kind, Live::new(certificate)));
        }
        Joined::new(&options, &servers).keep(&options.dir)?;
        let tls = trust::trusting(servers.certificates(), own(&live))?;
        let trusted = RwLock::new(Trusted { servers, clients, tls });
        Ok(Arc::new(Identity { options, token: RwLock::new(token), password, trusted, live }))
    }

    /// TLS settings that trust the cluster alone and show the node's own certificate, always
    /// the newest.
    #[must_use]
    pub fn tls(self: &Arc<Self>) -> TlsSource {
        let identity = self.clone();
        Arc::new(move || identity.trusted.read().tls.clone())
    }

    /// Shows the newest certificate of a kind to servers.
    #[must_use]
    pub fn client_certificate(&self, kind: Kind) -> Option<Arc<dyn ResolvesClientCert>> {
        self.live(kind).map(|live| live as Arc<dyn ResolvesClientCert>)
    }

    /// Shows the newest certificate of a kind to clients.
    #[must_use]
    pub fn server_certificate(&self, kind: Kind) -> Option<Arc<dyn ResolvesServerCert>> {
        self.live(kind).map(|live| live as Arc<dyn ResolvesServerCert>)
    }

    /// The cluster's authorities.
    #[must_use]
    pub fn authorities(&self) -> CaBundle {
        self.trusted.read().servers.clone()
    }

    /// The CA that signs clients' certificates: that of an API server that calls the kubelet.
    #[must_use]
    pub fn client_ca(&self) -> CaBundle {
        self.trusted.read().clients.clone()
    }

    /// How long each certificate is good.
    #[must_use]
    pub fn status(&self) -> Vec<CertificateStatus> {
        let of = |(kind, live): &(Kind, Arc<Live>)| {
            let Certificate { not_before, not_after, .. } = live.get();
            CertificateStatus { kind: *kind, not_before, not_after }
        };
        self.live.iter().map(of).collect()
    }

    /// Where keys and certificates are.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.options.dir
    }

    /// The certificates to be replaced: they end, or their authority was replaced.
    pub(super) fn due(&self, now: SystemTime) -> Vec<Kind> {
        let trusted = self.trusted.read();
        let is_due = |kind: Kind, certificate: &Certificate| {
            let authorities = if kind == Kind::ServingKubelet { &trusted.servers } else { &trusted.clients };
            certificate.renew_at() <= now || !certificate.is_by(authorities)
        };
        self.live.iter().filter(|(kind, live)| is_due(*kind, &live.get())).map(|(kind, _)| *kind).collect()
    }

    /// When the next certificate is to be renewed, and the shortest life of one.
    pub(super) fn pace(&self) -> (SystemTime, Duration) {
        let all: Vec<Certificate> = self.live.iter().map(|(_, live)| live.get()).collect();
        let next = all.iter().map(Certificate::renew_at).min().unwrap_or(SystemTime::UNIX_EPOCH);
        (next, all.iter().map(Certificate::life).min().unwrap_or_default())
    }

    /// Replaces a certificate. The node's own certificate is the right to it; the token
    /// where that is not taken.
    pub(super) async fn renew(&self, kind: Kind) -> Result<(), JoinError> {
        let (servers, tls) = self.trust();
        let asker = self.asker(&servers);
        let renewed = match asker.certificate(kind, Right::Certificate(tls)).await {
            // Expired while nobody was there, say, or the node was deleted.
            Err(error) => {
                tracing::debug!(%error, "the node's client certificate was rejected; trying the token");
                asker.certificate(kind, Right::Token).await
            }
            renewed => renewed,
        }?;
        if let Some(live) = self.live(kind) {
            live.set(renewed);
        }
        Ok(())
    }

    /// Takes the node's name again where the Node was deleted since the last join, as a K3s agent does at each start:
    /// the kubelet is about to register it, and a free name is anybody's. It ends once a server has answered.
    pub async fn reclaim_name(self: Arc<Self>) {
        let path = format!("{}{}", wire::PREFIX, wire::NODE_CLAIM);
        let mut backoff = Backoff::new(self.options.retry_first, self.options.retry_most);
        loop {
            let (servers, tls) = self.trust();
            let asker = self.asker(&servers);
            let claimed = match asker.ask(&path, Right::Certificate(tls), Some(Vec::new())).await {
                Err(JoinError::WrongToken) => asker.ask(&path, Right::Token, Some(Vec::new())).await,
                claimed => claimed,
            };
            match claimed {
                Ok(_) => return,
                Err(error) if error.is_temporary() => sleep(backoff.pause()).await,
                Err(error) => {
                    tracing::warn!(%error, "the cluster did not confirm this node's name and password");
                    return;
                }
            }
        }
    }

    /// Asks a server at one of the supervisor's routes; the path that was asked, and the answer.
    pub(crate) async fn ask_supervisor(&self, route: &str) -> Result<(String, Vec<u8>), JoinError> {
        let (servers, tls) = self.trust();
        let asker = self.asker(&servers);
        let path = format!("{}{route}", wire::PREFIX);
        let body = asker.ask(&path, Right::Certificate(tls), None).await?;
        Ok((path, body))
    }

    /// Fetches the authorities over a connection that the known ones vouch for, and trusts the
    /// new ones from then on: the token's hash was for the first contact.
    pub(super) async fn refresh_authorities(&self) -> Result<(), JoinError> {
        let (known, tls) = self.trust();
        let servers = trust::fetch(&self.options, known.certificates()).await?;
        let asker = self.asker(&known);
        let clients = match asker.client_authorities(Right::Certificate(tls)).await {
            Err(_) => asker.client_authorities(Right::Token).await,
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

    /// Whom it trusts, and TLS settings that show its own certificate to them.
    fn trust(&self) -> (CaBundle, Arc<ClientConfig>) {
        let trusted = self.trusted.read();
        (trusted.servers.clone(), trusted.tls.clone())
    }

    fn asker<'a>(&'a self, servers: &'a CaBundle) -> Asker<'a> {
        Asker { options: &self.options, token: self.token.read().clone(), password: &self.password, servers }
    }

    fn live(&self, kind: Kind) -> Option<Arc<Live>> {
        self.live.iter().find(|(of, _)| *of == kind).map(|(_, live)| live.clone())
    }
}

fn own(live: &[(Kind, Arc<Live>)]) -> Option<Arc<dyn ResolvesClientCert>> {
    let own = live.iter().find(|(kind, _)| *kind == Kind::ClientKubelet)?;
    Some(own.1.clone())
}

/// The authorities of the last run, if the token is for them, or is the one it joined by.
fn kept_trust(options: &JoinOptions, last: Option<&Joined>) -> Result<Option<CaBundle>, JoinError> {
    let Some(bundle) = kept_bundle(&options.dir.join(SERVER_CA))? else { return Ok(None) };
    let is_for = |hash| bundle.vouched_by(hash).is_some() || last.is_some_and(|last| last.is_by(hash));
    if options.token.ca_hash.is_none_or(is_for) {
        return Ok(Some(bundle));
    }
    tracing::warn!("the token belongs to a different cluster than the node was in; joining it");
    Ok(None)
}

/// Authorities that the last run wrote down.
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

/// Asks a server for certificates.
struct Asker<'a> {
    options: &'a JoinOptions,
    token: Token,
    password: &'a str,
    servers: &'a CaBundle,
}

impl Asker<'_> {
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
            .map_err(|problem| JoinError::Answer { path: path.clone(), problem })?;
        if certificate.not_after <= SystemTime::now() {
            let problem = "the certificate has expired; check the clocks of node and server".to_owned();
            return Err(JoinError::Answer { path, problem });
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
