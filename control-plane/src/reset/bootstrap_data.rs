//! Validates the bootstrap data in the restored datastore: the token must decrypt it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skiff_raft::offline::MemberFiles;
use skiff_store::clock::SystemClock;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions, mirror};
use skiff_store::local::{LocalConfig, LocalStore};
use skiff_store::scratch::Scratch;

use super::{INSPECTION_COPY, ResetOptions};
use crate::bootstrap::{BootstrapConfig, Recovered, recover};
use crate::cluster_history;
use crate::join::{ServerUrl, have_common_ca};
use crate::layout::Layout;
use crate::pki::{Ca, Names, Pki};
use crate::records::Records;
use crate::supervisor::known_servers;
use crate::token::{self, password_of};

/// The maximum number of servers to probe.
const MAX_PROBED: usize = 32;
/// How often, and at what interval, to poll for the store to close.
const CLOSE_ATTEMPTS: u32 = 500;
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Decrypts the bootstrap data in a new member's directory; `None` if it has no Skiff data. `is_own` is true
/// if the data is this server's and not from a snapshot.
///
/// # Errors
/// The token is wrong, the data belongs to another cluster, or its cluster is still running.
pub(super) async fn open(
    layout: &Layout,
    options: &ResetOptions<'_>,
    is_own: bool,
    member: &Path,
) -> Result<Option<Recovered>, String> {
    let pki = Pki::new(layout.tls(), Names::default());
    let saved = token::saved(layout)?.map(|token| password_of(&token));
    let given = options.token.map(password_of);
    // The current token may be newer than the snapshot; this server's CA key then reveals the older one.
    let is_current = is_own || given.is_none() || given == saved;
    let passwords = given.into_iter().chain(saved.clone().filter(|_| is_current)).collect();
    let given = BootstrapConfig { passwords, ..BootstrapConfig::default() };
    let (_scratch, engine, records) = open_copy(member, &layout.db().join(INSPECTION_COPY))?;
    let pki = pki.has_cas().then_some(pki);
    let recovered = recover(&records, pki.as_ref().filter(|_| is_current), &given).await;
    let others = known_servers(&records, options.node).await;
    drop(records);
    // The store's thread exits a moment later, and its files must not be deleted before that.
    for _ in 0..CLOSE_ATTEMPTS {
        if Arc::strong_count(&engine) == 1 {
            break;
        }
        tokio::time::sleep(CLOSE_POLL_INTERVAL).await;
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
        check_not_running(&others, pki).await?;
    }
    if let (Some(recovered), Some(pki), true) = (&recovered, &pki, layout.has_member()) {
        let theirs =
            recovered.bundle.files()?.remove(&format!("{}.crt", Ca::Server.path())).unwrap_or_default();
        if saved.as_ref() != Some(&recovered.password) && !have_common_ca(&pki.bundle(Ca::Server)?, &theirs) {
            return Err(format!(
                "it belongs to a different cluster than this server's data. To replace that cluster, move the \
                 directory {} away first",
                layout.server().display()
            ));
        }
    }
    Ok(recovered)
}

/// Refuses a reset while the cluster is running: its servers would discard their newer writes for this older
/// data. A server without a quorum does not respond.
async fn check_not_running(others: &[ServerUrl], pki: &Pki) -> Result<(), String> {
    let asked = others
        .iter()
        .take(MAX_PROBED)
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
fn open_copy(member: &Path, stand_in: &Path) -> Result<(Scratch, Arc<RocksEngine>, Records), String> {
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
