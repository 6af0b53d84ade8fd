//! Whether data may replace this server's. A reset and a drill run the same checks. K3s checks only the token, after
//! it has replaced the data.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skiff_cgroups::mountinfo;
use skiff_raft::offline::MemberFiles;
use skiff_store::clock::SystemClock;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions, mirror};
use skiff_store::local::{LocalConfig, LocalStore};
use skiff_store::scratch::Scratch;
use skiff_token::Token;

use super::error::Error;
use super::settings::{self, Flags};
use super::{OLD_TOKEN_PREFIX, ResetOptions, ResetPolicy, STAGING_MARK, Source, database, staging_dir};
use crate::bootstrap::{BootstrapConfig, Recovered, recover};
use crate::files;
use crate::identity::{ClusterIdentity, NextEpoch};
use crate::join::have_common_ca;
use crate::layout::Layout;
use crate::pki::{Ca, Names, Pki};
use crate::records::Records;
use crate::token::{self, password_of};

/// How often, and at what interval, to poll for the store to close.
const CLOSE_ATTEMPTS: u32 = 500;
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A reset whose new data is complete.
pub(super) struct Candidate<'a> {
    pub(super) layout: &'a Layout,
    pub(super) options: &'a ResetOptions<'a>,
    pub(super) policy: &'a ResetPolicy,
    pub(super) source: &'a Source,
}

/// Data that has passed the checks, and what is to be installed with it.
pub(super) struct Checked {
    /// Its bootstrap data, if that is Skiff's.
    pub(super) recovered: Option<Recovered>,
    /// The cluster and epoch that wrote it.
    pub(super) origin: Option<ClusterIdentity>,
    pub(super) next: NextEpoch,
    /// What replaces the kept settings; `None` leaves them.
    pub(super) settings: Option<Flags>,
    pub(super) warnings: Vec<String>,
}

/// Checks that the data directory can be renamed, and that the name of the new one is free.
pub(super) fn check_directory(layout: &Layout) -> Result<(), Error> {
    let (etcd, db) = (layout.etcd(), layout.db());
    if etcd.is_symlink() || is_mount_point(&etcd) {
        return Err(Error::NotRenamable { etcd, db });
    }
    let staging = staging_dir(layout);
    if staging.exists() && !db.join(STAGING_MARK).exists() {
        return Err(Error::StagingExists(staging));
    }
    Ok(())
}

/// By the mount table, since a bind mount may have the device of its parent.
pub(super) fn is_mount_point(dir: &Path) -> bool {
    let (Ok(dir), Ok(mounts)) = (dir.canonicalize(), mountinfo::read()) else { return false };
    mounts.iter().any(|mount| mount.mount_point == dir)
}

impl Candidate<'_> {
    /// Checks the data in a new member's directory, through a temporary copy at `stand_in`.
    pub(super) async fn check(&self, member: &Path, stand_in: &Path) -> Result<Checked, Error> {
        let _scratch = Scratch::new(stand_in.to_owned());
        let (engine, records) = open_copy(member, stand_in)?;
        let checked = self.check_records(&records).await;
        drop(records);
        // The store's thread exits a moment later, and its files must not be deleted before that.
        for _ in 0..CLOSE_ATTEMPTS {
            if Arc::strong_count(&engine) == 1 {
                break;
            }
            tokio::time::sleep(CLOSE_POLL_INTERVAL).await;
        }
        checked
    }

    /// The message for a failed check.
    pub(super) fn refusal(&self, error: Error) -> String {
        format!("{}: {}", self.source.name(), error.refusal())
    }

    async fn check_records(&self, records: &Records) -> Result<Checked, Error> {
        let Candidate { layout, options, policy, source } = *self;
        let recovered = self.decrypt(records).await?;
        let origin = ClusterIdentity::stored(records).await?;
        let next = NextEpoch::plan(layout, records, options.datastore, policy).await;
        let next = next.map_err(Error::Epoch)?;
        let mut checked = Checked { recovered, origin, next, settings: None, warnings: Vec::new() };
        let Source::Snapshot(chain) = source else {
            checked.warnings.extend(NextEpoch::outdated_member(layout));
            return if checked.recovered.is_some() { Ok(checked) } else { Err(Error::NeverJoined) };
        };
        let warnings = &mut checked.warnings;
        warnings.clone_from(&chain.warnings);
        if let Some(recovered) = &checked.recovered {
            let is_own = self.check_cluster(recovered, checked.origin.as_ref(), chain.reached, warnings)?;
            let is_configured = is_own && !settings::kept_path(layout).exists();
            let advice = "give the servers the cluster's CIDRs, domain and disabled components yourself";
            checked.settings = (!is_own).then(Flags::new);
            match settings::stored(records).await {
                Ok(Some(flags)) => {
                    checked.settings =
                        Some(settings::restore(flags, &policy.settings, is_configured, warnings));
                }
                Ok(None) if is_own => {}
                Ok(None) => warnings.push(format!("the snapshot records no settings: {advice}")),
                Err(error) => warnings.push(format!("{error}: {advice}")),
            }
        }
        if let Some(datastore) = options.datastore
            && let Some(present) = database::check(datastore).await?
            && present.id != checked.next.identity().id
            && policy.accepted_epoch != Some(present.epoch)
        {
            // Replacing the server's own cluster was checked above.
            let held = ClusterIdentity::held(layout).ok().flatten();
            if policy.new_id || held.is_none_or(|held| held.id != present.id) {
                return Err(Error::DatabaseInUse { endpoint: datastore.to_string(), present });
            }
        }
        Ok(checked)
    }

    /// The server's CAs, if it has any.
    fn pki(&self) -> Option<Pki> {
        Some(Pki::new(self.layout.tls(), Names::default())).filter(Pki::has_cas)
    }

    fn saved_password(&self) -> Result<Option<String>, Error> {
        Ok(token::saved(self.layout).map_err(Error::File)?.as_ref().map(password_of))
    }

    /// Decrypts the bootstrap data with the token that the user chose, or else with any that this server knows.
    async fn decrypt(&self, records: &Records) -> Result<Option<Recovered>, Error> {
        let (given, saved) = (self.options.token.map(password_of), self.saved_password()?);
        let tries_all = matches!(self.source, Source::Own { .. })
            || self.policy.token_may_be_outdated
            || given.is_none()
            || given == saved;
        let mut passwords = Vec::from_iter(given);
        if tries_all {
            passwords.extend(saved.into_iter().chain(old_passwords(self.layout)));
        }
        // The CA key reveals the tokens that the cluster has had with that CA.
        let pki = self.pki().filter(|_| tries_all);
        Ok(recover(records, pki.as_ref(), &BootstrapConfig { passwords, ..BootstrapConfig::default() })
            .await?)
    }

    /// Whether this server has held the snapshot's cluster. Refuses to replace another one unasked.
    fn check_cluster(
        &self,
        recovered: &Recovered,
        origin: Option<&ClusterIdentity>,
        reached: Option<i64>,
        warnings: &mut Vec<String>,
    ) -> Result<bool, Error> {
        // A damaged file must not prevent a restore.
        let held = ClusterIdentity::held(self.layout).ok().flatten();
        match held.as_ref().zip(origin) {
            Some((held, origin)) if held.id == origin.id => return Ok(true),
            // Data of an earlier release is known only by its secrets.
            None if self.pki().is_some() && self.shares_secret(recovered)? => return Ok(true),
            _ => {}
        }
        let has_data =
            if self.options.datastore.is_some() { held.is_some() } else { self.layout.has_member() };
        if !has_data {
            return Ok(false);
        }
        let epoch = held.as_ref().map_or(0, |held| held.epoch);
        let taken = reached.and_then(|at| u64::try_from(at).ok()).or(origin.map(|origin| origin.epoch));
        // A server that is reinstalled with its old configuration founds a cluster with the old token.
        let is_reinstalled = taken.is_some_and(|taken| taken < epoch) && self.shares_secret(recovered)?;
        let [snapshot, held] = [origin, held.as_ref()]
            .map(|cluster| cluster.map_or("unknown ID".to_owned(), |cluster| cluster.id.clone()));
        if !is_reinstalled && self.policy.accepted_epoch != Some(epoch) {
            return Err(Error::Foreign { snapshot, held, epoch });
        }
        warnings.push(format!("the snapshot replaces another cluster ({held}), which this server has held"));
        Ok(false)
    }

    /// Whether this server has the token or a server CA of the data.
    fn shares_secret(&self, recovered: &Recovered) -> Result<bool, Error> {
        if self.saved_password()?.as_ref() == Some(&recovered.password) {
            return Ok(true);
        }
        let Some(pki) = self.pki() else { return Ok(false) };
        let mut files = recovered.bundle.files().map_err(Error::File)?;
        let theirs = files.remove(&format!("{}.crt", Ca::Server.path())).unwrap_or_default();
        Ok(have_common_ca(&pki.bundle(Ca::Server).map_err(Error::File)?, &theirs))
    }
}

/// The passwords of the tokens that earlier restores have replaced. A file without a token is skipped.
fn old_passwords(layout: &Layout) -> impl Iterator<Item = String> {
    let entries = fs::read_dir(layout.db()).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(OLD_TOKEN_PREFIX))
        .filter_map(|entry| files::read_line(&entry.path()).ok()??.parse::<Token>().ok())
        .map(|token| password_of(&token))
}

/// Opens a copy of a member's data.
fn open_copy(member: &Path, stand_in: &Path) -> Result<(Arc<RocksEngine>, Records), skiff_store::Error> {
    mirror(&MemberFiles::open(member)?.state, stand_in)?;
    let options = RocksOptions { compact: false, ..RocksOptions::default() };
    let engine = Arc::new(RocksEngine::open(stand_in, &options)?);
    let settings = LocalConfig { flush: false, ..LocalConfig::default() };
    let store = LocalStore::open(engine.clone(), settings, Arc::new(SystemClock::default()))?;
    Ok((engine, Records::new(store)))
}
