//! The way out of a crash loop. A pod can end the process that runs its kubelet, and again after every restart. A
//! server that keeps dying therefore serves the API for a while before it starts its node, so that the pod can be
//! deleted. K3s has no counterpart.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skiff_health::{Area, Check};
use tokio::time::sleep;

use crate::files;
use crate::layout::Layout;

/// In the server's directory, from the node's start until that is stable or the server stops in order.
const FILE: &str = "crashes.json";
const VERSION: u32 = 1;
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// The number of crashes in a row that causes the first delay.
const THRESHOLD: u32 = 3;
const FIRST_DELAY: Duration = Duration::from_secs(15);
const MAX_DELAY: Duration = Duration::from_secs(300);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    version: u32,
    /// A power cut is no crash.
    boot_id: String,
    /// It includes the run that wrote it.
    crashes: u32,
}

/// Counts this run as a crash, unless it is dropped.
pub struct CrashLoop {
    file: PathBuf,
    crashes: u32,
}

impl CrashLoop {
    /// Reads and updates the count. The server's directory must be locked.
    pub fn record_start(layout: &Layout) -> CrashLoop {
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        CrashLoop::record(layout.server().join(FILE), boot_id.trim())
    }

    fn record(file: PathBuf, boot_id: &str) -> CrashLoop {
        let last =
            files::read(&file).ok().flatten().and_then(|json| serde_json::from_slice::<Record>(&json).ok());
        let crashes = last
            .filter(|last| last.version == VERSION && last.boot_id == boot_id)
            .map_or(0, |last| last.crashes);
        let record =
            Record { version: VERSION, boot_id: boot_id.to_owned(), crashes: crashes.saturating_add(1) };
        let json = serde_json::to_vec(&record).map_err(|error| error.to_string());
        if let Err(problem) = json.and_then(|json| files::write(&file, &json)) {
            tracing::warn!(problem, "failed to record this start; a crash loop would go unnoticed");
        }
        CrashLoop { file, crashes }
    }

    fn delay(&self) -> Option<Duration> {
        let factor = 2_u32.saturating_pow(self.crashes.checked_sub(THRESHOLD)?);
        Some(FIRST_DELAY.saturating_mul(factor).min(MAX_DELAY))
    }

    /// Runs the node after the back-off.
    pub async fn run<T>(self, node: impl Future<Output = T>) -> T {
        if let Some(delay) = self.delay() {
            let message = format!(
                "crash loop: this server died {} times in a row soon after its start, so its node is delayed by {} s \
                 while the API is served; if a pod is the cause, delete its owner and then the pod with --force",
                self.crashes,
                delay.as_secs()
            );
            tracing::warn!("{message}");
            let check = Check::new(Area::Server);
            check.fail(message);
            sleep(delay).await;
        }
        let mut node = std::pin::pin!(node);
        let ended = tokio::time::timeout(STABLE_AFTER, &mut node).await;
        drop(self);
        match ended {
            Ok(ended) => ended,
            Err(_) => node.await,
        }
    }
}

impl Drop for CrashLoop {
    fn drop(&mut self) {
        // If it stays, the next start counts one crash too many.
        let _ = std::fs::remove_file(&self.file);
    }
}

#[cfg(test)]
mod tests {
    use std::mem::ManuallyDrop;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_delay_grows_until_a_stable_run_an_orderly_stop_or_a_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(FILE);
        let start = |boot| CrashLoop::record(file.clone(), boot);
        let crash = |boot| ManuallyDrop::new(start(boot)).delay().unwrap_or_default().as_secs();
        assert_eq!(["a"; 10].map(crash), [0, 0, 0, 15, 30, 60, 120, 240, 300, 300]);
        assert_eq!(["b"; 4].map(crash), [0, 0, 0, 15]);
        drop(start("b"));
        assert_eq!(["b"; 3].map(crash), [0, 0, 0]);
        let began = tokio::time::Instant::now();
        let node = async {
            assert!(began.elapsed() >= FIRST_DELAY && file.exists());
            sleep(2 * STABLE_AFTER).await;
            assert!(!file.exists());
        };
        start("b").run(node).await;
        std::fs::write(&file, "{").unwrap();
        assert_eq!(crash("b"), 0);
    }
}
