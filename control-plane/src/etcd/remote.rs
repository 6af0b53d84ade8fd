//! The store of a server that has none of its own: that of the servers it has
//! joined. Their members come and go; the list of them is kept on the disk, so that
//! a start needs no particular server.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skiff_control_plane::files;
use skiff_control_plane::join::{ServerUrl, members};
use skiff_control_plane::layout::Layout;
use skiff_control_plane::pki::{Ca, Pki};
use skiff_control_plane::supervisor::{JoinedMember, MemberRequest};
use skiff_kine_api::pass_through::Endpoint;
use skiff_remote::{Options, RemoteStore};
use skiff_sql::endpoint::{EtcdEndpoint, TlsFiles};
use skiff_store::Cluster;
use skiff_token::Token;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::config::Config;
use super::lifecycle::{join_token, make_certificates, warn_replaced};
use super::{joining, member};
use crate::kine::upstream;

/// Pause between two looks at the members.
const PAUSE: Duration = Duration::from_secs(5);

/// The store, as long as it is followed.
pub(super) struct Borrowed {
    store: Arc<RemoteStore>,
    urls: watch::Receiver<Vec<String>>,
    _following: JoinSet<()>,
}

impl Borrowed {
    /// Uses the store of these members, and of those that come after them. `server` is
    /// asked where none of the members answers.
    ///
    /// # Errors
    /// A sentence: there is no member, or a file cannot be read or written.
    fn open(
        layout: &Layout,
        pki: &Pki,
        urls: Vec<String>,
        server: ServerUrl,
        token: Token,
    ) -> Result<Borrowed, String> {
        keep(&layout.endpoints(), &urls)?;
        let tls = TlsFiles {
            ca_file: Some(pki.file(Ca::EtcdServer.path(), "crt")),
            cert_file: Some(pki.file("etcd/client", "crt")),
            key_file: Some(pki.file("etcd/client", "key")),
            skip_verify: false,
        };
        let (endpoints, tls) = upstream::endpoints(&EtcdEndpoint { addresses: urls.clone(), tls })?;
        let (told, endpoints) = watch::channel(endpoints);
        let store = RemoteStore::connect(endpoints, Options { tls, ..Options::default() })?;
        let (kept, urls) = watch::channel(urls);
        let mut following = JoinSet::new();
        let follow = Follow { store: store.clone(), told, kept, layout: layout.clone(), server, token };
        following.spawn(follow.run());
        Ok(Borrowed { store, urls, _following: following })
    }

    pub(super) fn store(&self) -> Arc<RemoteStore> {
        self.store.clone()
    }

    /// Where the members are now.
    pub(super) fn urls(&self) -> Vec<String> {
        self.urls.borrow().clone()
    }
}

/// Joins the cluster at the first start, and opens the store of its members.
///
/// # Errors
/// A sentence: it cannot be, as things are.
pub(super) async fn join(
    config: &Config,
    node: &str,
    supervisor: &str,
    pki: &Arc<Pki>,
) -> Result<Borrowed, String> {
    let layout = &config.layout;
    if layout.has_member() {
        return Err(
            "--disable-etcd: this server is still an etcd member: remove it with `etcdctl member remove` and delete \
             server/db/etcd in the data directory first"
                .to_owned(),
        );
    }
    let (Some(server), Some(token)) = (config.server.clone(), join_token(config)?) else {
        return Err("--disable-etcd needs --server and --token".to_owned());
    };
    let mut urls = kept(layout)?;
    if urls.is_empty() || !pki.has_cas() {
        let member = MemberRequest {
            node: node.to_owned(),
            instance: member::name(layout, node)?,
            peer_urls: Vec::new(),
            address: supervisor.to_owned(),
        };
        let joined = joining::run(config, &server, &token, member).await?;
        warn_replaced(&joined.bundle.write(pki)?);
        urls = urls_of(&joined.members);
    }
    make_certificates(pki).await?;
    Borrowed::open(layout, pki, urls, server, token)
}

/// Checks that a server which is to begin a cluster has not been a part of one.
///
/// # Errors
/// A sentence: it has used the store of others.
pub(super) fn check_none(layout: &Layout) -> Result<(), String> {
    match kept(layout)?.is_empty() {
        true => Ok(()),
        false => Err(
            "this server previously ran with --disable-etcd: pass --server and --disable-etcd to continue that way, \
             or delete server in the data directory to start a new cluster"
                .to_owned(),
        ),
    }
}

/// The members that an earlier start has kept; none before the first.
///
/// # Errors
/// A sentence with the path.
fn kept(layout: &Layout) -> Result<Vec<String>, String> {
    let text = files::read(&layout.endpoints())?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&text).lines().map(str::to_owned).filter(|line| !line.is_empty()).collect())
}

fn keep(path: &Path, urls: &[String]) -> Result<(), String> {
    files::write(path, (urls.join("\n") + "\n").as_bytes())
}

/// Where clients reach these members, sorted.
fn urls_of(members: &[JoinedMember]) -> Vec<String> {
    sorted(members.iter().flat_map(|member| member.client_urls.clone()).collect())
}

fn sorted(mut urls: Vec<String>) -> Vec<String> {
    urls.sort();
    urls.dedup();
    urls
}

/// Follows the members.
struct Follow {
    store: Arc<RemoteStore>,
    told: watch::Sender<Vec<Endpoint>>,
    kept: watch::Sender<Vec<String>>,
    layout: Layout,
    server: ServerUrl,
    token: Token,
}

impl Follow {
    async fn run(self) {
        loop {
            tokio::time::sleep(PAUSE).await;
            let urls = self.look().await;
            if urls.is_empty() || *self.kept.borrow() == urls {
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
            if let Err(problem) = keep(&self.layout.endpoints(), &urls) {
                tracing::warn!(problem, "failed to save the etcd endpoints for the next start");
            }
            self.told.send_replace(endpoints);
            self.kept.send_replace(urls);
        }
    }

    /// Where the members are; nothing if nobody tells.
    async fn look(&self) -> Vec<String> {
        match self.store.members(true).await {
            Ok(members) => {
                let voters = members.into_iter().filter(|member| !member.is_learner);
                sorted(voters.flat_map(|member| member.client_ur_ls).collect())
            }
            Err(error) => {
                tracing::debug!(%error, server = %self.server, "no etcd member responded; fetching the member list from the server");
                // The one on the disk is right where tokens were rotated since.
                let kept = files::read_line(&self.layout.token()).ok().flatten();
                let token = kept.and_then(|text| text.parse().ok()).unwrap_or_else(|| self.token.clone());
                members(&self.server, &token).await.map(|members| urls_of(&members)).unwrap_or_default()
            }
        }
    }
}
