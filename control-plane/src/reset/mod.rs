//! `skiff server --cluster-reset`: makes this server the only member of its cluster, from its own data or
//! from a snapshot. K3s: `Reset` and `Restore` of `pkg/etcd/etcd.go`.
//!
//! 1. Check that the server is stopped and that this is not a repeat ([`prepare`], `flag`).
//! 2. Build and audit the new data next to the old (`source`).
//! 3. Check that a token decrypts it and that it is this cluster's (`checks`), and compare its [`settings`].
//! 4. With an SQL datastore, fill new tables and swap them in atomically (`database`). Otherwise write a
//!    journal file and apply it (`switch`); the next start or reset completes an interrupted switch. The
//!    journal is the commit point.
//! 5. Tell the user what to do next (`report`).
//!
//! The cluster keeps its ID and starts a new epoch. Its etcd cluster has a new ID, so
//! members of the old one never mistake it for theirs;
//! [`crate::replacement`] is how they rejoin.
//!
//! - Never change existing data before the new data is complete.
//! - Never delete the old data.

mod checks;
mod database;
mod disk_space;
pub mod drill;
mod encrypted;
mod error;
mod flag;
mod report;
mod request;
mod revision;
pub mod settings;
mod source;
mod switch;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use skiff_net::process::{DirLock, lock_dir};
use skiff_raft::metadata::Metadata;
use skiff_sql::endpoint::Endpoint;
use skiff_token::Token;

use self::checks::Candidate;
use self::error::Error;
use self::report::PreviousData;
pub use self::report::ResetReport;
pub use self::request::{Reset, ResetPolicy, Restore, Until};
pub use self::revision::bump_revision;
pub use self::source::{NEWEST, SnapshotChain, Source, find_chain};
use self::switch::Switch;
use crate::layout::Layout;
use crate::snapshots::{SnapshotStorage, repository_for};
use crate::{blocking, files, token};

/// The new data directory under `server/db`, until it is moved into place.
const STAGING: &str = "etcd-new";
/// Temporary directories next to it, all prefixed with its name.
const FETCHED: &str = "etcd-new.fetched";
const INSPECTION_COPY: &str = "etcd-new.look";
const COPY: &str = "etcd-new.copy";
const RESTORING: &str = "etcd-new.restoring";
/// An empty directory that marks [`STAGING`] as a reset's: a user who rolls back may give data that name too.
const STAGING_MARK: &str = "etcd-new.unfinished";
/// The name prefix of data that was moved aside, as in K3s.
const OLD_DATA_PREFIX: &str = "etcd-old-";
/// The name prefix of a copy of the token that a restore replaced.
const OLD_TOKEN_PREFIX: &str = "token-old-";

/// Creates a member's data directory from a source, and returns its revision. It may block. The caller
/// provides it because the member's configuration is the caller's.
pub trait CreateMember: FnOnce(&mut Source) -> Result<i64, String> + Send + 'static {}

impl<F: FnOnce(&mut Source) -> Result<i64, String> + Send + 'static> CreateMember for F {}

/// The server that is reset.
pub struct ResetOptions<'a> {
    /// Its node name.
    pub node: &'a str,
    /// The name of its new etcd member.
    pub member_name: &'a str,
    /// The advertised host and port of its supervisor.
    pub supervisor: &'a str,
    /// The configured server token.
    pub token: Option<&'a Token>,
    /// Where its snapshots are stored.
    pub storage: &'a SnapshotStorage,
    /// Its external datastore, if any.
    pub datastore: Option<&'a Endpoint>,
}

/// A reset that holds the lock on the server directory and has changed nothing yet.
pub struct PreparedReset<'a> {
    layout: &'a Layout,
    request: &'a Reset,
    policy: ResetPolicy,
    _lock: DirLock,
}

/// Where the [`CreateMember`] of a reset must create the data directory.
#[must_use]
pub fn staging_dir(layout: &Layout) -> PathBuf {
    layout.db().join(STAGING)
}

/// Locks the server directory, completes an interrupted reset, and checks that this one may run.
///
/// # Errors
/// The server is running, the same reset was just done, or the data directory cannot be renamed.
pub fn prepare<'a>(layout: &'a Layout, request: &'a Reset) -> Result<PreparedReset<'a>, String> {
    let _lock = lock_dir("server directory", layout.server())
        .map_err(|problem| format!("{problem}: stop the server first, then run this again"))?;
    switch::finish(layout)?;
    flag::check(layout, request)?;
    clean(layout)?;
    checks::check_directory(layout).map_err(Error::refusal)?;
    Ok(PreparedReset { layout, request, policy: ResetPolicy::default(), _lock })
}

impl PreparedReset<'_> {
    /// Replaces the default policy.
    #[must_use]
    pub fn with_policy(self, policy: ResetPolicy) -> Self {
        PreparedReset { policy, ..self }
    }

    /// Resets the cluster. With an external datastore, `fill_database(member, target, scratch)` copies a
    /// member's data directory into a database.
    ///
    /// # Errors
    /// The source is missing or corrupt, the token does not decrypt it, or its cluster is still running.
    /// Nothing was changed.
    pub async fn run(
        self,
        options: &ResetOptions<'_>,
        create_member: impl CreateMember,
        fill_database: impl AsyncFnOnce(&Path, &Endpoint, &Path) -> Result<(), String>,
    ) -> Result<ResetReport, String> {
        let report = replace_data(&self, options, create_member, fill_database).await;
        if !self.layout.reset_switch().exists() {
            // Best effort: the next start deletes the leftovers too.
            let _ = clean(self.layout);
        }
        report
    }
}

/// Before a normal start: completes an interrupted reset, and deletes the reset flag.
///
/// # Errors
/// A file operation failed; the message names the path.
pub fn before_start(layout: &Layout) -> Result<(), String> {
    if switch::finish(layout)? {
        tracing::warn!("completed an interrupted cluster reset");
    }
    clean(layout)?;
    flag::clear(layout)
}

async fn replace_data(
    reset: &PreparedReset<'_>,
    options: &ResetOptions<'_>,
    create_member: impl CreateMember,
    fill_database: impl AsyncFnOnce(&Path, &Endpoint, &Path) -> Result<(), String>,
) -> Result<ResetReport, String> {
    let PreparedReset { layout, request, ref policy, .. } = *reset;
    files::make_dir(&layout.db().join(STAGING_MARK))?;
    let mut source = match &request.restore {
        Some(restore) => {
            let snapshots = repository_for(options.storage, layout, &restore.path)?;
            Source::snapshot(&snapshots, &layout.db().join(FETCHED), restore).await?
        }
        None => Source::own(layout, &layout.db().join(FETCHED))?,
    };
    let (source, revision) =
        blocking(move || create_member(&mut source).map(|revision| (source, revision))).await?;
    let staging = layout.db().join(STAGING);
    let candidate = Candidate { layout, options, policy, source: &source };
    let checked = candidate.check(&staging, &layout.db().join(INSPECTION_COPY)).await;
    let checks::Checked { recovered, mut next, settings, mut warnings, .. } =
        checked.map_err(|error| candidate.refusal(error))?;
    let stopped = next.check_not_running(layout, recovered.as_ref().map(|recovered| &recovered.bundle)).await;
    warnings.extend(stopped.map_err(|problem| candidate.refusal(Error::Epoch(problem)))?);
    let old_token = match &recovered {
        Some(recovered) => keep_token(layout, &recovered.secrets.server)?,
        None => None,
    };
    let (name, aside) = match options.datastore {
        Some(datastore) => {
            let old = database::replace(layout, datastore, &staging, fill_database).await?;
            clean(layout)?;
            (None, PreviousData::Database(old))
        }
        None => {
            write_identity(layout, &staging, options.member_name)?;
            let name = layout.etcd().exists().then(|| free_name(layout, OLD_DATA_PREFIX));
            let path = name.as_ref().map(|name| layout.db().join(name));
            (name, PreviousData::Directory(path, layout.etcd()))
        }
    };
    let (sealed, cluster) = (recovered.is_some(), next.identity().clone());
    let mut kept_settings = settings.clone().unwrap_or_default();
    kept_settings.retain(|flag, _| !policy.settings.given.contains(flag));
    Switch::new(name, recovered, flag::text(request)).with_cluster(next, settings).commit(layout)?;
    switch::finish(layout)?;
    Ok(ResetReport {
        source,
        revision,
        member: options.member_name.to_owned(),
        supervisor: options.supervisor.to_owned(),
        aside,
        sealed,
        token: layout.token(),
        old_token,
        cluster,
        kept_settings,
        warnings,
    })
}

/// Writes the new member's name and the ID of the cluster it replaces, which a snapshot may not know.
fn write_identity(layout: &Layout, staging: &Path, name: &str) -> Result<(), String> {
    let below = |path: PathBuf| path.file_name().map(|name| staging.join(name)).unwrap_or(path);
    files::write(&below(layout.member_name()), name.as_bytes())?;
    if !layout.has_member() {
        return Ok(());
    }
    // Data that is too corrupt to name its cluster is replaced anyway.
    let Ok(Some(before)) = Metadata::load(&layout.member()) else { return Ok(()) };
    // It may itself have replaced others without being started since.
    let mut ids = files::read_line(&layout.replaced())?.map(|ids| format!("{ids},")).unwrap_or_default();
    ids.push_str(&before.cluster_id.to_string());
    files::write(&below(layout.replaced()), ids.as_bytes())
}

/// Copies `server/token` if another password is to replace it: the old data and its snapshots are encrypted with it.
fn keep_token(layout: &Layout, password: &str) -> Result<Option<PathBuf>, String> {
    let Some(old) = token::saved(layout)?.filter(|old| token::password_of(old) != password) else {
        return Ok(None);
    };
    let copy = layout.db().join(free_name(layout, OLD_TOKEN_PREFIX));
    files::write(&copy, format!("{}\n", old.reveal()).as_bytes())?;
    Ok(Some(copy))
}

/// An unused name in `server/db`.
fn free_name(layout: &Layout, prefix: &str) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let mut names = (now..).map(|number| format!("{prefix}{number}"));
    names.find(|name| !layout.db().join(name).exists()).unwrap_or_default()
}

/// Moves the etcd data directory aside, and returns its new path.
///
/// # Errors
/// A file operation failed; the message names the path.
pub(crate) fn set_aside(layout: &Layout) -> Result<PathBuf, String> {
    let aside = layout.db().join(free_name(layout, OLD_DATA_PREFIX));
    let (etcd, db) = (layout.etcd(), layout.db());
    if etcd.is_symlink() {
        tracing::warn!(
            "{} is a symlink, whose target keeps the old data. The new data is on the disk of {}: to change that, stop \
             the server, move the data and link it again",
            etcd.display(),
            db.display()
        );
    } else if checks::is_mount_point(&etcd) {
        return Err(Error::MountedOldData(etcd).to_string());
    }
    switch::rename(&etcd, &aside)?;
    Ok(aside)
}

/// Deletes the leftovers of an unfinished reset.
fn clean(layout: &Layout) -> Result<(), String> {
    let staging = layout.db().join(STAGING_MARK).exists().then_some(STAGING);
    for name in staging.into_iter().chain([FETCHED, INSPECTION_COPY, COPY, RESTORING, STAGING_MARK]) {
        let path = layout.db().join(name);
        if path.exists() {
            fs::remove_dir_all(&path).map_err(|e| format!("failed to delete {}: {e}", path.display()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_token_that_a_restore_replaces_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        assert_eq!(keep_token(&layout, "restored"), Ok(None));
        let full = |password: &str| format!("K10{}::server:{password}", "ab".repeat(32));
        let copies = ["first", "second", "restored"].map(|password| {
            files::write(&layout.token(), full(password).as_bytes()).unwrap();
            keep_token(&layout, "restored").unwrap()
        });
        let kept = copies.map(|copy| copy.and_then(|path| files::read_line(&path).unwrap()));
        assert_eq!(kept, [Some(full("first")), Some(full("second")), None]);
    }

    #[test]
    fn a_start_deletes_what_a_reset_left_and_not_what_a_user_renamed() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path());
        let paths = [STAGING, "etcd-newer", "etcd-new.bak", FETCHED].map(|name| layout.db().join(name));
        for path in &paths {
            files::make_dir(path).unwrap();
        }
        let left = || paths.each_ref().map(|path| path.exists());
        before_start(&layout).unwrap();
        let refused = prepare(&layout, &Reset { restore: None, bump: None }).err().unwrap();
        assert!(refused.contains("etcd-new: rename"), "{refused}");
        assert_eq!(left(), [true, true, true, false]);

        files::make_dir(&layout.db().join(STAGING_MARK)).unwrap();
        before_start(&layout).unwrap();
        assert_eq!(left(), [false, true, true, false]);
        assert!(!layout.db().join(STAGING_MARK).exists());
    }
}
