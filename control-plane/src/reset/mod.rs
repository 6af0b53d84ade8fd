//! `skiff server --cluster-reset`: a cluster of this server alone, from its own data or from a
//! snapshot.
//!
//! 1. Nothing runs, and nothing contradicts itself (`wanted`, [`Flag`](flag)).
//! 2. The new data is made beside the old (`source`), whole and audited.
//! 3. What stands sealed in it must open with the token (`seals`).
//! 4. A database is filled beside the old tables, which are swapped in one step (`database`).
//!    Else the switch is written down, in one file, and done (`switch`); a start or another reset
//!    finishes one that was interrupted. Before that file is there the old data counts, from
//!    then on the new.
//! 5. The user is told what to do next (`advice`).
//!
//! The new cluster has an id of its own, so that members of the old one never take it for
//! theirs; how these come back is `succession`'s.
//!
//! - Nothing that was there must be changed before the new data is complete.
//! - The old data must never be deleted.

mod advice;
mod database;
mod encrypted;
mod flag;
mod seals;
mod source;
mod space;
mod switch;
mod wanted;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use skiff_control_plane::files;
use skiff_control_plane::layout::Layout;
use skiff_control_plane::pki::{Names, Pki};
use skiff_control_plane::token::random;
use skiff_raft::metadata::Metadata;

use self::advice::{Aside, Done};
pub(crate) use self::source::{NEWEST, Source};
use self::switch::Switch;
pub(crate) use self::wanted::{Reset, Restore, Until};
use super::config::Config;
use super::lifecycle::identity;
use super::member::{self, Place};
use super::snapshots::repository_of;
use crate::config::Config as EtcdConfig;
use crate::process;
use crate::util::restore::{self, Unmade};

/// The data directory to be, below `server/db`, until it is put in place.
const FRESH: &str = "etcd-new";
/// What is needed meanwhile, beside it; all of these begin with its name.
const FETCHED: &str = "etcd-new.fetched";
const STAND_IN: &str = "etcd-new.look";
const COPY: &str = "etcd-new.copy";
/// Beginning of the names of data that was moved aside, as K3s has it.
const ASIDE: &str = "etcd-old-";

/// Resets the cluster.
///
/// # Errors
/// A sentence: it cannot be, and nothing was changed.
pub(super) async fn run(config: &Config, wanted: &Reset) -> Result<(), String> {
    let layout = &config.layout;
    let _lock = process::lock_dir("server directory", layout.server())
        .map_err(|problem| format!("{problem}: stop the server first, then run this again"))?;
    switch::finish(layout)?;
    flag::check(layout, wanted)?;
    clean(layout)?;
    let made = make(config, wanted).await;
    if made.is_err() && !layout.reset_switch().exists() {
        // Of no use to anyone; the next start would delete it as well.
        let _ = clean(layout);
    }
    made.map(|done| print!("{done}"))
}

/// Before a start without a reset: finishes what a reset began, and forgets that there was one.
///
/// # Errors
/// A sentence with the path.
pub(super) fn before_start(layout: &Layout) -> Result<(), String> {
    if switch::finish(layout)? {
        tracing::warn!("completed an interrupted cluster reset");
    }
    clean(layout)?;
    flag::forget(layout)
}

async fn make(config: &Config, wanted: &Reset) -> Result<Done, String> {
    let layout = &config.layout;
    check_place(config)?;
    let identity = identity(config)?;
    let place =
        Place { name: format!("{}-{}", identity.node, random::hex::<4>()?), address: identity.address };
    let source = match &wanted.restore {
        Some(restore) => {
            files::make_dir(&layout.db())?;
            let snapshots = repository_of(&config.snapshots.places, &restore.path)?;
            Source::snapshot(&snapshots, &layout.db().join(FETCHED), restore).await?
        }
        None => Source::own(layout, &layout.db().join(FETCHED))?,
    };
    let etcd = settings(layout, &place)?;
    let bump = wanted.bump;
    let (source, restored) = crate::datastore::blocking(move || {
        let mut source = source;
        let restored = restore::make(&etcd, bump, |dir| source.fill(dir)).map_err(|unmade| match unmade {
            Unmade::Contents(error) => source.explain(&error),
            Unmade::Place(problem) => problem,
        })?;
        Ok((source, restored))
    })
    .await?;
    let fresh = layout.db().join(FRESH);
    let opened = seals::open(config, &fresh, &identity.node).await;
    let recovered = opened.map_err(|problem| format!("{}: {problem}. Nothing was changed", source.name()))?;
    let (sealed, aside) = match &config.datastore {
        Some(datastore) => {
            let old = database::replace(layout, datastore, &fresh).await?;
            let switch = Switch::shared(recovered, flag::text(wanted));
            clean(layout)?;
            switch.commit(layout)?;
            (switch.has_secrets(), Aside::Database(old))
        }
        None => {
            name(layout, &fresh, &place.name)?;
            let aside = layout.etcd().exists().then(|| free_name(layout));
            let switch = Switch::new(aside.clone(), recovered, flag::text(wanted));
            switch.commit(layout)?;
            (switch.has_secrets(), Aside::Folder(aside.map(|name| layout.db().join(name)), layout.etcd()))
        }
    };
    switch::finish(layout)?;
    Ok(Done {
        source,
        revision: restored.revision,
        bumped: bump.is_some(),
        member: place.name,
        supervisor: identity.supervisor,
        aside,
        sealed,
        token: layout.token(),
    })
}

/// Refuses what would keep the new data from its place.
fn check_place(config: &Config) -> Result<(), String> {
    let (etcd, db) = (config.layout.etcd(), config.layout.db());
    if let (Ok(etcd_data), Ok(db_data)) = (fs::symlink_metadata(&etcd), fs::metadata(&db))
        && (!etcd_data.is_dir() || etcd_data.dev() != db_data.dev())
    {
        return Err(format!(
            "{etcd} is a mount point or a symlink and cannot be renamed: mount or link all of {db} instead. Nothing \
             was changed",
            etcd = etcd.display(),
            db = db.display()
        ));
    }
    let names_log = |argument: &&String| argument.trim_start_matches('-').starts_with("wal-dir=");
    match config.etcd_args.iter().find(names_log) {
        Some(argument) => Err(format!(
            "the new member keeps its WAL in the data directory: remove --etcd-arg={argument} from this server's \
             configuration. Nothing was changed"
        )),
        None => Ok(()),
    }
}

/// The settings of the member to be: those of a first start, in a cluster that no other has been.
fn settings(layout: &Layout, place: &Place) -> Result<EtcdConfig, String> {
    let pki = Pki::new(layout.tls(), Names::default());
    let unique = format!("initial-cluster-token=reset-{}", random::hex::<16>()?);
    let mut settings = member::settings(layout, &pki, place, None, false, &[unique])?;
    settings.data_dir = layout.db().join(FRESH);
    Ok(settings)
}

/// Names the new member, and the cluster whose data it replaces, which a snapshot may not know.
fn name(layout: &Layout, fresh: &Path, name: &str) -> Result<(), String> {
    let below = |path: std::path::PathBuf| path.file_name().map(|name| fresh.join(name)).unwrap_or(path);
    files::write(&below(layout.member_name()), name.as_bytes())?;
    if !layout.has_member() {
        return Ok(());
    }
    // Data that is too damaged to name its cluster is replaced all the same.
    let Ok(Some(before)) = Metadata::load(&layout.member()) else { return Ok(()) };
    // It may have replaced others, and not have been started since.
    let mut ids = files::read_line(&layout.replaced())?.map(|ids| format!("{ids},")).unwrap_or_default();
    ids.push_str(&before.cluster_id.to_string());
    files::write(&below(layout.replaced()), ids.as_bytes())
}

/// A name that nothing in the folder has.
fn free_name(layout: &Layout) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let mut names = (now..).map(|number| format!("{ASIDE}{number}"));
    names.find(|name| !layout.db().join(name).exists()).unwrap_or_default()
}

/// Moves the store's data aside; answers where it is now.
///
/// # Errors
/// A sentence with the path.
pub(super) fn set_aside(layout: &Layout) -> Result<std::path::PathBuf, String> {
    let aside = layout.db().join(free_name(layout));
    switch::rename(&layout.etcd(), &aside)?;
    Ok(aside)
}

/// Deletes what a reset left that did not come to its end.
fn clean(layout: &Layout) -> Result<(), String> {
    let Ok(entries) = fs::read_dir(layout.db()) else { return Ok(()) };
    for entry in entries.flatten() {
        if entry.file_name().to_string_lossy().starts_with(FRESH) {
            let path = entry.path();
            fs::remove_dir_all(&path).map_err(|e| format!("failed to delete {}: {e}", path.display()))?;
        }
    }
    Ok(())
}
