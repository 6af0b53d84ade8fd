//! Reconciles containerd's images with the files of `agent/images`. K3s: `containerd/watcher.go`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::source::{self, Fingerprint, Kind};
use super::{Images, ImportError};
use crate::files::blocking;
use skiff_fswatch::DirWatch;

/// A file that changes within this time is still being written; closing it brings the next pass.
const SETTLE: Duration = Duration::from_millis(300);
/// The least and the most time before a file that failed is tried again unchanged.
const RETRY: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(300));

/// The last attempt at a file.
struct Attempt {
    fingerprint: Fingerprint,
    /// When to try again, and the delay that led there.
    retry: Option<(Instant, Duration)>,
}

/// Handles the files of one kind, so that a slow pull holds up no archive.
pub(super) struct Folder {
    images: Arc<Images>,
    kind: Kind,
    attempts: BTreeMap<String, Attempt>,
    /// Files of no known kind that were warned of.
    ignored: BTreeSet<String>,
}

impl Folder {
    pub(super) async fn run(images: Arc<Images>, kind: Kind) {
        let mut folder = Folder { images, kind, attempts: BTreeMap::new(), ignored: BTreeSet::new() };
        // Creates the directory, so that it can be watched before the first pass.
        folder.scan().await;
        let mut watch = DirWatch::new(&folder.images.dir);
        loop {
            folder.reconcile().await;
            if kind == Kind::Archive {
                folder.images.first_pass.send_replace(true);
            }
            watch.changed().await;
        }
    }

    /// The files of our kind; `None` if the directory cannot be read.
    async fn scan(&mut self) -> Option<BTreeMap<String, Fingerprint>> {
        let dir = self.images.dir.clone();
        let files = blocking(move || source::scan(&dir)).await.map_err(ImportError::Read);
        self.images.report(self.images.dir.clone(), files.as_ref().err());
        let mut files = files.ok()?;
        if self.kind == Kind::Archive {
            let ignored: BTreeSet<String> =
                files.keys().filter(|name| Kind::of(name).is_none()).cloned().collect();
            for name in ignored.difference(&self.ignored) {
                warn!(path = ?self.images.dir.join(name), "ignored: not a .tar, .tar.{{gz,zst,bz2,lz4}} or .txt file");
            }
            self.ignored = ignored;
        }
        files.retain(|name, _| Kind::of(name) == Some(self.kind));
        Some(files)
    }

    async fn reconcile(&mut self) {
        let Some(files) = self.scan().await else { return };
        let mut due = Vec::new();
        for (name, &fingerprint) in &files {
            match self.attempts.get(name) {
                Some(last) if last.fingerprint == fingerprint => {
                    let retry = last.retry.is_some_and(|(at, _)| at <= Instant::now());
                    if retry || self.images.has_lost_image(name).await {
                        due.push((name, fingerprint));
                    }
                }
                None if self.images.is_current(name, fingerprint).await => {
                    self.attempts.insert(name.clone(), Attempt { fingerprint, retry: None });
                }
                _ => due.push((name, fingerprint)),
            }
        }
        if !due.is_empty() {
            sleep(SETTLE).await;
        }
        for (name, fingerprint) in due {
            if self.is_unchanged(name, fingerprint).await {
                self.load(name, fingerprint).await;
            }
        }
        // Last, so that the images of a renamed file are never without a pin.
        self.forget_removed(&files).await;
    }

    async fn is_unchanged(&mut self, name: &str, fingerprint: Fingerprint) -> bool {
        self.scan().await.is_some_and(|files| files.get(name) == Some(&fingerprint))
    }

    async fn load(&mut self, name: &str, fingerprint: Fingerprint) {
        let result = match self.kind {
            Kind::Archive => self.images.import_archive(name, fingerprint).await,
            Kind::List => self.images.pull_list(name, fingerprint).await,
        };
        let path = self.images.dir.join(name);
        match &result {
            Ok(images) => info!(?path, images, "imported and pinned images"),
            // It was half written, which is no damage.
            Err(_) if !self.is_unchanged(name, fingerprint).await => return,
            Err(_) => {}
        }
        let last = self.attempts.get(name).filter(|last| last.fingerprint == fingerprint);
        let delay = last.and_then(|last| last.retry).map_or(RETRY.0, |(_, delay)| (delay * 2).min(RETRY.1));
        let retry =
            result.as_ref().is_err_and(ImportError::may_pass).then(|| (Instant::now() + delay, delay));
        self.attempts.insert(name.to_owned(), Attempt { fingerprint, retry });
        self.images.report(path, result.as_ref().err());
    }

    async fn forget_removed(&mut self, files: &BTreeMap<String, Fingerprint>) {
        for (name, _) in self.attempts.extract_if(.., |name, _| !files.contains_key(name)) {
            self.images.report(self.images.dir.join(name), None);
        }
        let mut pins = self.images.pins.lock().await;
        let is_removed = |name: &&String| Kind::of(name) == Some(self.kind) && !files.contains_key(*name);
        for name in pins.records.keys().filter(is_removed).cloned().collect::<Vec<_>>() {
            match pins.set(&self.images.ctr, &name, None).await {
                Ok(()) => info!(file = name, "unpinned the images of a removed file"),
                Err(error) => {
                    warn!(file = name, %error, "cannot unpin the images of a removed file; will retry")
                }
            }
        }
    }
}
