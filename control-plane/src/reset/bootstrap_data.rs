//! What servers share stands sealed in the data itself: it must open with the token.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skiff_control_plane::bootstrap::{BootstrapConfig, Recovered, recover};
use skiff_control_plane::cluster_history;
use skiff_control_plane::join::{ServerUrl, have_common_ca};
use skiff_control_plane::pki::{Ca, Names, Pki};
use skiff_control_plane::records::Records;
use skiff_control_plane::supervisor::known_servers;
use skiff_raft::offline::MemberFiles;
use skiff_store::clock::SystemClock;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions, mirror};
use skiff_store::local::{LocalConfig, LocalStore};
use skiff_store::scratch::Scratch;

use super::super::config::{Config, password_of};
use super::super::lifecycle::kept_token;
use super::STAND_IN;

/// Servers asked whether they run, at most.
const MAX_ASKED: usize = 32;
/// Pauses until a store is closed, at most, and how long each is.
const CLOSING: u32 = 500;
const PAUSE: Duration = Duration::from_millis(10);

/// Opens what stands sealed in the data of a member that was made; `None` where it has nothing
/// of ours.
///
/// # Errors
/// A sentence: the token is another one, the data is another cluster's than that of this
/// server, or a cluster of it still runs.
pub(super) async fn open(config: &Config, member: &Path, node: &str) -> Result<Option<Recovered>, String> {
    let layout = &config.layout;
    let is_own = config.reset.as_ref().is_some_and(|reset| reset.restore.is_none());
    let pki = Pki::new(layout.tls(), Names::default());
    let kept = kept_token(config)?.map(|token| password_of(&token));
    let given = config.token.as_ref().map(password_of);
    // A token that is the cluster's of now may be newer than a snapshot: then this server's
    // authority tells the one of then.
    let is_current = is_own || given.is_none() || given == kept;
    let passwords = given.into_iter().chain(kept.clone().filter(|_| is_current)).collect();
    let given = BootstrapConfig { passwords, ..BootstrapConfig::default() };
    let (_scratch, engine, records) = look(member, &layout.db().join(STAND_IN))?;
    let pki = pki.has_cas().then_some(pki);
    let recovered = recover(&records, pki.as_ref().filter(|_| is_current), &given).await;
    let others = known_servers(&records, node).await;
    drop(records);
    // The store's own thread ends a moment later, and files must not be deleted under it.
    for _ in 0..CLOSING {
        if Arc::strong_count(&engine) == 1 {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    let recovered = recovered.map_err(|error| error.to_string())?;
    if is_own && recovered.is_none() {
        return Err(
            "it contains no bootstrap data: this server never finished joining. Reset another server, or restore a \
             snapshot"
                .to_owned(),
        );
    }
    if let Some(pki) = &pki {
        alone(&others, pki).await?;
    }
    if let (Some(recovered), Some(pki), true) = (&recovered, &pki, layout.has_member()) {
        let theirs =
            recovered.bundle.files()?.remove(&format!("{}.crt", Ca::Server.path())).unwrap_or_default();
        if kept.as_ref() != Some(&recovered.password) && !have_common_ca(&pki.bundle(Ca::Server)?, &theirs) {
            return Err(format!(
                "it belongs to a different cluster than this server's data. To replace that cluster, move the \
                 directory {} away first",
                layout.server().display()
            ));
        }
    }
    Ok(recovered)
}

/// Refuses a reset beside a cluster that goes on: its servers would give up what they wrote
/// since, for the older data here. One that has lost its majority does not answer.
async fn alone(others: &[ServerUrl], pki: &Pki) -> Result<(), String> {
    let asked = others
        .iter()
        .take(MAX_ASKED)
        .map(|server| async move { (server, cluster_history::fetch(server, pki).await) });
    let answers = futures::future::join_all(asked).await;
    match answers.into_iter().find(|(_, answer)| answer.is_some()) {
        Some((server, _)) => Err(format!(
            "the cluster is still running at {server}: stop all of its servers first, or join it (--server) if it is \
             healthy"
        )),
        None => Ok(()),
    }
}

/// Opens a copy of a member's data.
fn look(member: &Path, stand_in: &Path) -> Result<(Scratch, Arc<RocksEngine>, Records), String> {
    let scratch = Scratch::new(stand_in.to_owned());
    let open = || {
        mirror(&MemberFiles::open(member)?.state, stand_in)?;
        let options = RocksOptions { compact: false, ..RocksOptions::default() };
        let engine = Arc::new(RocksEngine::open(stand_in, &options)?);
        let settings = LocalConfig { flush: false, ..LocalConfig::default() };
        let store = LocalStore::open(engine.clone(), settings, Arc::new(SystemClock::default()))?;
        Ok((engine, Records::new(store)))
    };
    let (engine, records) = open().map_err(|error: skiff_store::Error| error.to_string())?;
    Ok((scratch, engine, records))
}
