//! Waits for the member or SQL replica to close between two runs of a server in one process. RocksDB closes when the
//! last task drops its handle, which may be after the member has stopped, and cannot be opened until then.

use std::path::Path;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns once this process has no RocksDB below `dir` open, or after a timeout.
pub async fn wait(dir: &Path) {
    let Ok(dir) = dir.canonicalize() else { return };
    let closed = async {
        while is_open(&dir) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(TIMEOUT, closed).await.is_err() {
        tracing::warn!("timed out waiting for the datastore to close");
    }
}

/// Goes by file descriptors: a process cannot test its own POSIX lock without losing it.
fn is_open(dir: &Path) -> bool {
    let descriptors = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    descriptors
        .filter_map(|descriptor| descriptor.path().read_link().ok())
        .any(|file| file.starts_with(dir) && file.ends_with("LOCK"))
}

#[cfg(test)]
mod tests {
    use skiff_store::engine::rocks::{RocksEngine, RocksOptions};

    use super::*;

    #[tokio::test]
    async fn a_datastore_that_a_task_still_holds_opens_after_the_wait() {
        let dir = tempfile::tempdir().unwrap();
        let open = || RocksEngine::open(&dir.path().join("db"), &RocksOptions::default());
        let engine = open().unwrap();
        assert!(open().is_err());
        // On this thread, so not before the wait has begun.
        tokio::spawn(async move { drop(engine) });
        wait(dir.path()).await;
        assert!(!is_open(dir.path()));
        open().unwrap();
    }
}
