//! The async runtime and its worker threads.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

/// Overrides the number of [`Workers`], as in other tokio programs.
const WORKERS_VARIABLE: &str = "TOKIO_WORKER_THREADS";
const MAX_WORKERS: usize = 1024;
/// How long shutdown waits for the remaining tasks.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// The number of worker threads for requests, replication and timers. The log writer, the applier, large reads
/// and RocksDB have their own threads.
#[derive(Debug, Clone, Copy)]
pub enum Workers {
    /// One per core, and at least two, since some tasks are CPU-heavy.
    EachCore,
    /// Leaves one core to those other threads. Without CPU-heavy tasks, extra workers lose more by waking each
    /// other than they gain.
    AllButOne,
    /// Two, whatever the number of cores: for a mostly idle process that should stay small.
    Two,
}

impl Workers {
    fn count(self, cores: usize, named: Option<&str>) -> Result<usize, String> {
        match (named, self) {
            (Some(text), _) => {
                let count = text.parse().ok().filter(|count| (1..=MAX_WORKERS).contains(count));
                count.ok_or_else(|| {
                    format!("{WORKERS_VARIABLE} must be from 1 to {MAX_WORKERS}, not {text:?}")
                })
            }
            (None, Workers::EachCore) => Ok(cores.max(2)),
            (None, Workers::AllButOne) => Ok(cores.max(2) - 1),
            (None, Workers::Two) => Ok(2),
        }
    }
}

/// Builds the runtime. Fails if `TOKIO_WORKER_THREADS` is invalid or threads cannot be started.
pub fn build_runtime(workers: Workers) -> io::Result<Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let named = std::env::var(WORKERS_VARIABLE).ok();
    let count = workers.count(cores, named.as_deref()).map_err(io::Error::other)?;
    let mut builder = match count {
        // No work stealing is needed, and tasks run in the order in which they were woken.
        1 => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    let runtime = builder.worker_threads(count).thread_name("skiff").enable_all().build()?;
    runtime.spawn(super::systemd::feed_watchdog());
    Ok(runtime)
}

/// Drops the runtime on another thread and waits briefly: a task may block on the disk while it is dropped.
pub fn shutdown_runtime(runtime: Runtime) {
    let (alive, ended) = std::sync::mpsc::channel::<()>();
    let _ = std::thread::Builder::new().spawn(move || drop((runtime, alive)));
    let _ = ended.recv_timeout(SHUTDOWN_TIMEOUT);
}

/// Waits for all tasks.
pub async fn join_all(tasks: &mut JoinSet<()>) {
    while tasks.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_always_a_worker() {
        assert_eq!([1, 2, 8].map(|cores| Workers::AllButOne.count(cores, None)), [Ok(1), Ok(1), Ok(7)]);
        assert_eq!(Workers::AllButOne.count(2, Some("4")), Ok(4));
        assert!(Workers::EachCore.count(2, Some("0")).unwrap_err().contains(WORKERS_VARIABLE));
    }
}
