//! The steps of a migration: copy, catch up, switch over, verify.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::Serialize;
use skiff_console::Progress;
use skiff_net::process::Signals;
use skiff_store::mvcc::{Digest, ExportView, Mvcc};
use tokio::signal::unix::{SignalKind, signal};

use super::late_writes::only_leases_expired;
use super::replay::FILLER;
use super::source::Source;
use super::target::Target;
use super::{Error, Location, Options, blocking};

/// Interval between polls of the source in an online migration.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The target has caught up once it takes less than this to copy what arrived since the last poll.
const MAX_LAG: Duration = Duration::from_secs(1);
/// The highest revision that is replayed into a running etcd. That of a restored cluster is far above it.
const MAX_REPLAYED_REVISION: i64 = 10_000_000_000;

/// What was migrated or, in a dry run, would be. Fields are printed in declaration order.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The latest revision.
    pub revision: i64,
    /// The compacted revision; 0 if there was no compaction.
    pub compact_revision: i64,
    /// Number of keys.
    pub keys: u64,
    /// Number of retained versions.
    pub versions: u64,
    /// Number of leases.
    pub leases: u64,
    /// Size of the keys and values of those versions.
    pub bytes: u64,
    /// Hash of the current key-values, in hexadecimal.
    pub pairs_hash: String,
    /// Hash of the history, in hexadecimal.
    pub history_hash: String,
    /// How long writers had to pause for the switchover; `None` in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_millis: Option<u64>,
}

impl Report {
    fn new(digest: &Digest, pause: Option<Duration>) -> Self {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        Self {
            revision: digest.revision,
            compact_revision: digest.compact_revision.max(0),
            keys: digest.keys,
            versions: digest.versions,
            leases: digest.lease_count,
            bytes: digest.bytes,
            pairs_hash: hex(&digest.pairs),
            history_hash: hex(&digest.history),
            pause_millis: pause.map(|pause| pause.as_millis() as u64),
        }
    }
}

/// Runs a migration. Replicas of the source and the target are created in the directory `scratch`.
///
/// Once the target is open, SIGINT and SIGTERM end the migration with [`Error::Interrupted`].
///
/// # Errors
/// The source is always unchanged. A database or an etcd keeps what was written, so that the same
/// migration can resume.
pub async fn migrate(options: &Options, scratch: &Path, progress: &Progress) -> Result<Report, Error> {
    progress.println(&format!("reading {}", options.from));
    let source = Source::open(&options.from, scratch, &options.read).await.map_err(Error::at_source)?;
    let mvcc = source.mvcc().clone();
    let found = digest(mvcc.export_view()).await?;
    progress.println(&format!(
        "{} keys in {} versions, {} leases; revision {}, compacted at {}",
        found.keys,
        found.versions,
        found.lease_count,
        found.revision,
        found.compact_revision.max(0)
    ));
    if matches!(options.to, Location::Etcd(..)) && found.revision > MAX_REPLAYED_REVISION {
        return Err(Error::TooManyRevisions(found.revision).at_target());
    }
    if options.dry_run {
        progress.println(&Target::probe(options).await.map_err(Error::at_target)?);
        return Ok(Report::new(&found, None));
    }
    let identity = options.from.identity(source.identity());
    let target = Target::open(options, identity, &mvcc.export_view()).await.map_err(Error::at_target)?;
    if target.revision() > 1 {
        progress.println(&format!("resuming an earlier attempt after revision {}", target.revision()));
    }
    let mut signals = Signals::new().map_err(Error::Signals)?;
    let mut migration = Migration { options, target, source, scratch, progress };
    tokio::select! {
        report = migration.run() => report,
        name = signals.next() => Err(Error::Interrupted(name)),
    }
}

/// A migration whose source and target are open.
struct Migration<'a> {
    options: &'a Options,
    target: Target,
    source: Source,
    scratch: &'a Path,
    progress: &'a Progress,
}

impl Migration<'_> {
    async fn run(&mut self) -> Result<Report, Error> {
        self.copy("copying").await?;
        let paused_at = match self.options.online {
            Some(idle) if self.source.is_live() => self.replicate_until_idle(idle).await?,
            _ => Instant::now(),
        };
        self.source.sync_all().await.map_err(Error::at_source)?;
        let (copied, revision) = (self.target.revision(), self.source.mvcc().revision());
        if self.options.online.is_none() && self.target.is_incremental() && revision != copied {
            return Err(Error::SourceChanged(copied, revision));
        }
        self.copy("switching").await?;
        let with_auth = !(self.options.skip_auth && matches!(self.target, Target::Etcd(_)));
        let revision = self.source.mvcc().revision();
        self.target.finish(self.source.mvcc(), with_auth).await.map_err(Error::at_target)?;
        self.progress.println("verifying the target against the source");
        let found = self.verify(with_auth).await?;
        self.target.release(&self.source.mvcc().export_view(), with_auth).await?;
        self.source.drain().await.map_err(Error::at_source)?;
        if self.source.mvcc().revision() != revision {
            self.source.sync_all().await.map_err(Error::at_source)?;
        }
        let mvcc = self.source.mvcc().clone();
        // An idle source still expires leases, such as those of Kubernetes events.
        if !blocking(move || Ok(only_leases_expired(&mvcc, revision)?)).await? {
            return Err(Error::LateWrites(revision, self.source.mvcc().revision()));
        }
        Ok(Report::new(&found, Some(paused_at.elapsed())))
    }

    /// Replicates until the source has been idle for `idle`, or until SIGUSR1. Returns when the pause began.
    async fn replicate_until_idle(&mut self, idle: Duration) -> Result<Instant, Error> {
        let mut switch_now = signal(SignalKind::user_defined1()).map_err(Error::Signals)?;
        let mut caught_up = false;
        let mut idle_since = Instant::now();
        loop {
            let before = self.source.mvcc().revision();
            let started = Instant::now();
            self.source.advance().await.map_err(Error::at_source)?;
            let revision = self.source.mvcc().revision();
            self.copy("following").await?;
            let fast = started.elapsed() < MAX_LAG;
            if revision != before {
                idle_since = Instant::now();
            }
            if (caught_up || fast)
                && self.target.read_ahead(&self.source.mvcc().export_view(), self.scratch).await?
            {
                // That took a while, and the source may have advanced.
                continue;
            }
            if !caught_up && fast {
                caught_up = true;
                // Scripts wait for "in step".
                self.progress.println(&format!(
                    "in step at revision {revision}: stop all writers to the source now; the switchover happens \
                     once it has been idle for {idle:?}, or on SIGUSR1 (process {})",
                    std::process::id()
                ));
            }
            if idle_since.elapsed() >= idle {
                return Ok(idle_since);
            }
            if tokio::time::timeout(POLL_INTERVAL, switch_now.recv()).await.is_ok() {
                return Ok(Instant::now());
            }
        }
    }

    /// Brings an incremental target up to the revision of the replica.
    async fn copy(&mut self, phase: &'static str) -> Result<(), Error> {
        let chronicle = Arc::new(self.source.mvcc().export_view());
        let (from, goal) = (self.target.revision(), chronicle.stored().revision);
        if !self.target.is_incremental() || from >= goal {
            return Ok(());
        }
        let (progress, started) = (self.progress, Instant::now());
        progress.start_phase();
        let report = move |revision: i64| {
            let done = (revision - from).max(0);
            let percent = (done.saturating_mul(100) / (goal - from)).clamp(0, 100) as u64;
            progress.update(percent, || {
                let seconds = started.elapsed().as_secs_f64();
                let rate = if seconds > 0.0 { done as f64 / seconds } else { 0.0 };
                format!("{phase} revision {revision} of {goal} ({percent}%, {rate:.0}/s)")
            });
        };
        self.target.append(chronicle, report).await.map_err(Error::at_target)
    }

    /// Reads the target back and compares it with the replica.
    async fn verify(&mut self, with_auth: bool) -> Result<Digest, Error> {
        let mvcc: Arc<Mvcc> = self.source.mvcc().clone();
        let expected = digest(mvcc.export_view()).await?;
        let back = self.target.read_back(self.scratch, &self.options.read).await;
        let back = back.map_err(|error| Error::ReadBack(Box::new(error)))?;
        let leases_match = leases_match(&mvcc.export_view(), &back.chronicle, &self.target);
        let found = digest(back.chronicle).await?;
        let parts = [
            ("revision", expected.revision == found.revision),
            ("key-values", expected.pairs == found.pairs),
            ("history", expected.history == found.history),
            ("leases", leases_match),
            ("users and roles", !with_auth || expected.auth == found.auth),
        ];
        let parts: Vec<&str> = parts.iter().filter(|(_, equal)| !equal).map(|(name, _)| *name).collect();
        if parts.is_empty() {
            return Ok(found);
        }
        Err(Error::Mismatch { parts, expected: Box::new(expected), found: Box::new(found) })
    }
}

/// Compares leases and their TTLs. A running etcd raises short TTLs to its minimum, and also holds the
/// marker lease of this migration.
fn leases_match(expected: &ExportView, found: &ExportView, target: &Target) -> bool {
    let (raised, marker) = match target {
        Target::Etcd(etcd) => (etcd.raised.clone(), Some(etcd.marker())),
        _ => (Vec::new(), None),
    };
    let sorted = |chronicle: &ExportView| {
        let leases = chronicle.leases().into_iter().filter(|lease| Some(lease.id) != marker);
        let mut leases: Vec<(i64, i64)> =
            leases.map(|lease| (lease.id, if raised.contains(&lease.id) { 0 } else { lease.ttl })).collect();
        leases.sort_unstable();
        leases
    };
    sorted(expected) == sorted(found)
}

async fn digest(chronicle: ExportView) -> Result<Digest, Error> {
    blocking(move || Ok(chronicle.digest(FILLER)?)).await
}
