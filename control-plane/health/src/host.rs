//! What this host's data directory says: its role, its credentials, and where the servers are.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;
use skiff_agent::layout::{EMBEDDED_MARK, SERVERS_FILE};
use skiff_control_plane::files;
use skiff_control_plane::identity::ClusterIdentity;
use skiff_control_plane::layout::Layout;
use skiff_control_plane::pki::{Ca, CertificateFile, Names, Pki};
use skiff_control_plane::supervisor::KnownServers;
use skiff_control_plane::supervisor::status::{Peer, Validity};
use skiff_net::tls::{KeyFiles, PeerClientTls, TlsOptions};

use crate::certificate;

/// Where a server listens that has not saved its address.
const DEFAULT_URL: &str = "https://127.0.0.1:6443";

/// This host, and its credentials.
pub struct Host {
    pub(crate) local: Local,
    /// The admin's client certificate on a server, and the kubelet's on an agent.
    pub(crate) tls: Arc<PeerClientTls>,
}

/// This host's server or agent.
#[derive(Default)]
pub(crate) struct Local {
    pub(crate) is_agent: bool,
    /// The node's name; empty if it is not known.
    pub(crate) name: String,
    /// Whether a process holds its directory's lock.
    pub(crate) is_running: bool,
    /// The URL of this host's server.
    pub(crate) url: Option<String>,
    /// The servers as they were last known.
    pub(crate) known: Vec<Peer>,
    /// `--server`.
    pub(crate) given: Option<String>,
    pub(crate) certificates: Vec<Validity>,
    /// The cluster that its server last served.
    pub(crate) cluster: Option<ClusterIdentity>,
}

/// The file of an agent's load balancer.
#[derive(Deserialize)]
struct SavedServers {
    server: String,
    servers: Vec<String>,
}

impl Host {
    /// `server` is the URL of one more server to ask. `warn` is called for a file that is ignored.
    ///
    /// # Errors
    /// The data directory is unreadable, or has neither a server nor an agent.
    pub fn read(data_dir: &Path, server: Option<String>, warn: fn(&str)) -> Result<Host, String> {
        let layout = Layout::new(data_dir);
        let (pki, agent_dir) = (Pki::new(layout.tls(), Names::default()), data_dir.join("agent"));
        let has_server = exists(&pki.file("client-admin", "crt"))?;
        let has_agent = exists(&agent_dir.join("client-kubelet.crt"))?;
        // A former server keeps its files when it becomes an agent.
        let is_only_agent = has_agent
            && !agent_dir.join(EMBEDDED_MARK).exists()
            && is_locked(&agent_dir)
            && !is_locked(layout.server());
        let mut host = match (has_server && !is_only_agent, has_agent) {
            (true, _) => Host::server(data_dir, &layout, &pki, warn)?,
            (false, true) => Host::agent(data_dir, &agent_dir)?,
            (false, false) => {
                return Err(format!(
                    "no server has started and no agent has joined with the data directory {}: set --data-dir, \
                     or see the log of the service",
                    data_dir.display()
                ));
            }
        };
        host.local.given = server;
        Ok(host)
    }

    fn server(data_dir: &Path, layout: &Layout, pki: &Pki, warn: fn(&str)) -> Result<Host, String> {
        let known = KnownServers::read(layout).unwrap_or_else(|problem| {
            warn(&format!("ignoring the saved list of servers: {problem}"));
            None
        });
        let mut files = pki.check()?;
        // Those of a node that no longer runs are not renewed.
        if is_locked(&data_dir.join("agent")) {
            files.extend(certificate::of_node(data_dir)?);
        }
        let mut local = Local {
            is_running: is_locked(layout.server()),
            url: Some(DEFAULT_URL.to_owned()),
            certificates: validities(&files),
            cluster: ClusterIdentity::held(layout).inspect_err(|problem| warn(problem)).ok().flatten(),
            ..Local::default()
        };
        if let Some(known) = known {
            (local.name, local.url, local.known) = (known.name, Some(known.url), known.servers);
        }
        Ok(Host { local, tls: tls(pki.dir(), "client-admin")? })
    }

    fn agent(data_dir: &Path, dir: &Path) -> Result<Host, String> {
        let certificates = certificate::of_node(data_dir)?;
        let mut names = certificates.iter().flat_map(|file| &file.facts).flat_map(|info| &info.common_name);
        let name = names.find_map(|name| name.strip_prefix("system:node:")).unwrap_or_default();
        let saved = files::read(&dir.join(SERVERS_FILE))?;
        let addresses = match saved.and_then(|text| serde_json::from_slice::<SavedServers>(&text).ok()) {
            Some(saved) if saved.servers.is_empty() => vec![saved.server],
            Some(saved) => saved.servers,
            None => Vec::new(),
        };
        let peer = |address: String| {
            let mut peer = Peer::default();
            (peer.name, peer.address) = (address.clone(), address);
            peer
        };
        let local = Local {
            is_agent: true,
            name: name.to_owned(),
            is_running: is_locked(dir),
            known: addresses.into_iter().map(peer).collect(),
            certificates: validities(&certificates),
            ..Local::default()
        };
        Ok(Host { local, tls: tls(dir, "client-kubelet")? })
    }
}

fn validities(files: &[CertificateFile]) -> Vec<Validity> {
    files.iter().flat_map(|file| file.facts.iter().map(|info| Validity::of(&file.file, info))).collect()
}

/// Trusts the server CA in `dir`, and presents the client certificate of this name there.
fn tls(dir: &Path, name: &str) -> Result<Arc<PeerClientTls>, String> {
    PeerClientTls::load(&TlsOptions {
        client: Some(KeyFiles {
            cert: dir.join(format!("{name}.crt")),
            key: dir.join(format!("{name}.key")),
        }),
        ca: Some(dir.join(format!("{}.crt", Ca::Server.path()))),
        ..TlsOptions::none()
    })
}

fn exists(path: &Path) -> Result<bool, String> {
    path.try_exists().map_err(|error| {
        let hint = if error.kind() == ErrorKind::PermissionDenied { "; use sudo" } else { "" };
        format!("failed to read {}: {error}{hint}", path.display())
    })
}

/// Whether the process named in a directory's `LOCK` has that file open. Trying the lock instead would make a
/// server fail that starts at that moment.
fn is_locked(dir: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    let is_open = || {
        let path = dir.join("LOCK");
        let (lock, pid) = (identity(&path)?, files::read_line(&path).ok()??.parse::<u32>().ok()?);
        let mut open = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
        Some(open.any(|entry| identity(&entry.path()) == Some(lock)))
    };
    is_open().unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_counts_only_while_its_process_holds_it() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_locked(dir.path()));
        let lock = skiff_net::process::lock_dir("directory", dir.path()).unwrap();
        assert!(is_locked(dir.path()));
        drop(lock);
        assert!(!is_locked(dir.path()));
    }
}
