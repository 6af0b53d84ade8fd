//! The datastore of a server with `--disable-etcd`: a client of the other servers' etcd members. The
//! endpoints follow membership changes and are saved on disk, so that a restart depends on no particular
//! server. K3s: `pkg/etcd/etcdproxy.go`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skiff_net::tls::{KeyFiles, PeerClientTls, TlsOptions};
use skiff_remote::{Options, RemoteStore};
use skiff_store::Cluster;
use skiff_store_client::pass_through::{Endpoint, TlsSource};
use skiff_token::Token;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{member, rejoin};
use crate::files;
use crate::join::critical::Settings;
use crate::join::{ServerUrl, attempt, members};
use crate::layout::Layout;
use crate::pki::{Ca, Pki};
use crate::startup::{ensure_certificates, warn_replaced};
use crate::supervisor::{JoinedMember, MemberRequest};

/// How often the member list is fetched.
const SYNC_INTERVAL: Duration = Duration::from_secs(5);

/// The etcd client. Its endpoints are kept up to date until it is dropped.
pub struct RemoteDatastore {
    store: Arc<RemoteStore>,
    urls: watch::Receiver<Vec<String>>,
    _tasks: JoinSet<()>,
}

impl RemoteDatastore {
    /// Connects to these members and their successors. `server` provides the member list when no member
    /// responds.
    ///
    /// # Errors
    /// There is no member, or a file cannot be read or written.
    fn open(
        layout: &Layout,
        pki: &Pki,
        urls: Vec<String>,
        server: ServerUrl,
        token: Token,
    ) -> Result<RemoteDatastore, String> {
        save_urls(&layout.endpoints(), &urls)?;
        let (store, client_endpoints) = connect(pki, &urls)?;
        let (current_urls, urls) = watch::channel(urls);
        let mut tasks = JoinSet::new();
        let sync = EndpointSync {
            store: store.clone(),
            client_endpoints,
            current_urls,
            layout: layout.clone(),
            server,
            token,
        };
        tasks.spawn(sync.run());
        Ok(RemoteDatastore { store, urls, _tasks: tasks })
    }

    /// The client.
    pub fn store(&self) -> Arc<RemoteStore> {
        self.store.clone()
    }

    /// The current client URLs.
    pub fn urls(&self) -> Vec<String> {
        self.urls.borrow().clone()
    }
}

/// Connects to etcd members with the server's client certificate. The sender replaces the endpoints.
pub(crate) fn connect(
    pki: &Pki,
    urls: &[String],
) -> Result<(Arc<RemoteStore>, watch::Sender<Vec<Endpoint>>), String> {
    let endpoints = Endpoint::parse_list(&urls.join(","))?;
    let tls = endpoints.iter().any(Endpoint::uses_tls).then(|| client_tls(pki)).transpose()?;
    let (sender, endpoints) = watch::channel(endpoints);
    Ok((RemoteStore::connect(endpoints, Options { tls, ..Options::default() })?, sender))
}

fn client_tls(pki: &Pki) -> Result<TlsSource, String> {
    let tls = PeerClientTls::load(&TlsOptions {
        client: Some(KeyFiles { cert: pki.file("etcd/client", "crt"), key: pki.file("etcd/client", "key") }),
        ca: Some(pki.file(Ca::EtcdServer.path(), "crt")),
        ..TlsOptions::none()
    })?;
    Ok(Arc::new(move || tls.config()))
}

/// How a server without an etcd member joins.
pub struct JoinOptions<'a> {
    /// The server's files.
    pub layout: &'a Layout,
    /// The server to join.
    pub server: Option<ServerUrl>,
    /// The server token.
    pub token: Option<Token>,
    /// The configuration that must match the cluster's.
    pub settings: &'a Settings,
    /// The node name.
    pub node: &'a str,
    /// The advertised host and port of the supervisor.
    pub supervisor: &'a str,
}

/// Joins the cluster on the first start, and connects to its etcd members.
///
/// # Errors
/// The server has a member of its own, lacks a server or token to join with, or was refused.
pub async fn join(options: JoinOptions<'_>, pki: &Arc<Pki>) -> Result<RemoteDatastore, String> {
    let JoinOptions { layout, server, token, settings, node, supervisor } = options;
    let (Some(server), Some(token)) = (server, token) else {
        return Err("--disable-etcd needs --server and --token".to_owned());
    };
    let had_member = layout.has_member();
    if had_member && !rejoin::retire(layout, pki, &server, &token).await.map_err(|e| e.to_string())? {
        return Err(format!(
            "--disable-etcd: this server is still an etcd member: first run `skiff node delete {node}` on another \
             server, and name a running one with --server"
        ));
    }
    let mut urls = saved_urls(layout)?;
    if had_member || urls.is_empty() || !pki.has_cas() {
        let member = MemberRequest {
            node: node.to_owned(),
            instance: member::name(layout, node)?,
            peer_urls: Vec::new(),
            address: supervisor.to_owned(),
        };
        let joined = attempt::run(layout, settings, &server, &token, member).await?;
        warn_replaced(&joined.bundle.write(pki)?);
        urls = urls_of(&joined.members);
    }
    ensure_certificates(pki).await?;
    RemoteDatastore::open(layout, pki, urls, server, token)
}

/// Checks that a server that is about to create a cluster never ran with `--disable-etcd`.
///
/// # Errors
/// It has saved etcd endpoints.
pub fn check_never_remote(layout: &Layout) -> Result<(), String> {
    match saved_urls(layout)?.is_empty() {
        true => Ok(()),
        false => Err(
            "this server previously ran with --disable-etcd: pass --server and --disable-etcd to continue that way, \
             or rename server in the data directory, which holds its manifests and snapshots, to start a new cluster"
                .to_owned(),
        ),
    }
}

/// The endpoints that an earlier start saved, if any.
///
/// # Errors
/// A file operation failed; the message names the path.
fn saved_urls(layout: &Layout) -> Result<Vec<String>, String> {
    let text = files::read(&layout.endpoints())?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&text).lines().map(str::to_owned).filter(|line| !line.is_empty()).collect())
}

fn save_urls(path: &Path, urls: &[String]) -> Result<(), String> {
    files::write(path, (urls.join("\n") + "\n").as_bytes())
}

/// The members' client URLs, sorted.
fn urls_of(members: &[JoinedMember]) -> Vec<String> {
    sorted(members.iter().flat_map(|member| member.client_urls.clone()).collect())
}

fn sorted(mut urls: Vec<String>) -> Vec<String> {
    urls.sort();
    urls.dedup();
    urls
}

/// Keeps the endpoints in sync with the member list.
struct EndpointSync {
    store: Arc<RemoteStore>,
    client_endpoints: watch::Sender<Vec<Endpoint>>,
    current_urls: watch::Sender<Vec<String>>,
    layout: Layout,
    server: ServerUrl,
    token: Token,
}

impl EndpointSync {
    async fn run(self) {
        loop {
            tokio::time::sleep(SYNC_INTERVAL).await;
            let urls = self.fetch_urls().await;
            if urls.is_empty() || *self.current_urls.borrow() == urls {
                continue;
            }
            let endpoints = match Endpoint::parse_list(&urls.join(",")) {
                Ok(endpoints) => endpoints,
                Err(problem) => {
                    tracing::warn!(problem, "etcd members advertise invalid client URLs");
                    continue;
                }
            };
            tracing::info!(members = urls.join(","), "etcd endpoints changed");
            if let Err(problem) = save_urls(&self.layout.endpoints(), &urls) {
                tracing::warn!(problem, "failed to save the etcd endpoints for the next start");
            }
            self.client_endpoints.send_replace(endpoints);
            self.current_urls.send_replace(urls);
        }
    }

    /// The current client URLs; empty if neither a member nor the server responds.
    async fn fetch_urls(&self) -> Vec<String> {
        match self.store.members(true).await {
            Ok(members) => {
                let voters = members.into_iter().filter(|member| !member.is_learner);
                sorted(voters.flat_map(|member| member.client_ur_ls).collect())
            }
            Err(error) => {
                tracing::debug!(%error, server = %self.server, "no etcd member responded; fetching the member list from the server");
                // Prefer the saved token, which follows rotations.
                let token =
                    crate::token::saved(&self.layout).ok().flatten().unwrap_or_else(|| self.token.clone());
                members(&self.server, &token).await.map(|members| urls_of(&members)).unwrap_or_default()
            }
        }
    }
}
