//! A value that is loaded from files, and reloaded when they change.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;

/// Minimum interval between checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Identifies a version of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Version {
    inode: u64,
    bytes: u64,
    modified: Option<SystemTime>,
}

/// A value loaded from files.
///
/// While the new files are unusable (partly written, a mismatched key), the old value stays in use, and the
/// error is logged once per version.
pub(crate) struct Reload<T> {
    files: Vec<PathBuf>,
    load: Box<dyn Fn() -> Result<T, String> + Send + Sync>,
    check_interval: Duration,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: Arc<T>,
    versions: Vec<Option<Version>>,
    checked: Instant,
}

impl<T> Reload<T> {
    /// Loads the initial value.
    ///
    /// # Errors
    /// The error of `load`.
    pub(crate) fn new(
        files: Vec<PathBuf>,
        load: impl Fn() -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        Self::with_interval(files, CHECK_INTERVAL, load)
    }

    pub(super) fn with_interval(
        files: Vec<PathBuf>,
        check_interval: Duration,
        load: impl Fn() -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        // Versions first: a change while the files are read is seen next time.
        let versions = versions(&files);
        let value = Arc::new(load()?);
        let state = Mutex::new(State { value, versions, checked: Instant::now() });
        Ok(Reload { files, load: Box::new(load), check_interval, state })
    }

    /// The value of the newest usable files.
    pub(crate) fn get(&self) -> Arc<T> {
        let mut state = self.state.lock();
        if state.checked.elapsed() < self.check_interval {
            return state.value.clone();
        }
        state.checked = Instant::now();
        let versions = versions(&self.files);
        if versions != state.versions {
            state.versions = versions;
            match (self.load)() {
                Ok(value) => {
                    state.value = Arc::new(value);
                    tracing::info!(files = ?self.files, "reloaded changed certificate files");
                }
                Err(problem) => {
                    tracing::warn!(problem, "failed to reload certificate files; keeping the previous ones");
                }
            }
        }
        state.value.clone()
    }
}

fn versions(files: &[PathBuf]) -> Vec<Option<Version>> {
    use std::os::unix::fs::MetadataExt;
    let version = |path: &PathBuf| {
        std::fs::metadata(path).ok().map(|meta| Version {
            inode: meta.ino(),
            bytes: meta.len(),
            modified: meta.modified().ok(),
        })
    };
    files.iter().map(version).collect()
}
