//! Isolates the node's failures from the process: each is logged once, and retried if it may be temporary.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use skiff_health::{Area, Check};
use skiff_kube::Backoff;
use tokio::task::JoinSet;

const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// An attempt that lasted this long succeeded, so its failure is logged even if it repeats an earlier one.
const STEADY_AFTER: Duration = Duration::from_secs(120);
/// `skiff status` shows a failure until another attempt has lasted this long.
const RECOVERED_AFTER: Duration = Duration::from_secs(5);

/// Why the node is not running. The messages give the cause and remedy.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// It persists until the process is restarted differently.
    #[error("{0}")]
    Permanent(String),
    /// It may go away.
    #[error("{0}")]
    Temporary(String),
    /// The cluster's settings are not those that the node was started with.
    #[error("the cluster configuration changed")]
    Reconfigured,
    /// The kubelet and its CSI drivers must register again.
    #[error("the cluster was restored from data that is older than this Node")]
    NodeLost,
}

impl Fault {
    /// A temporary fault.
    pub fn temporary(cause: impl ToString) -> Fault {
        Fault::Temporary(cause.to_string())
    }
}

/// Runs attempts until dropped, each in its own task so that a panic affects nothing else.
pub async fn keep_running<F>(mut attempt: impl FnMut() -> F) -> Infallible
where
    F: Future<Output = Result<Infallible, Fault>> + Send + 'static,
{
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    let mut logged = None;
    let mut task = JoinSet::new();
    let check = Check::new(Area::Node);
    loop {
        let since = Instant::now();
        task.spawn(attempt());
        let ended = match tokio::time::timeout(RECOVERED_AFTER, task.join_next()).await {
            Ok(ended) => ended,
            Err(_) => {
                check.pass();
                task.join_next().await
            }
        };
        let fault = match ended {
            Some(Ok(Err(fault))) => fault,
            _ => Fault::temporary("the node panicked; please report this with the log lines above"),
        };
        if since.elapsed() >= STEADY_AFTER {
            backoff.reset();
            logged = None;
        }
        check.fail(format!("the node runs no pods: {fault}"));
        match fault {
            Fault::Permanent(cause) => {
                tracing::warn!("this node runs no pods: {cause}");
                return std::future::pending().await;
            }
            Fault::Temporary(cause) => {
                // Times, ports and process IDs differ between attempts that fail alike.
                let gist = cause.replace(|c: char| c.is_ascii_digit(), "");
                if logged.as_ref() != Some(&gist) {
                    tracing::warn!("this node runs no pods: {cause}. Retrying");
                }
                logged = Some(gist);
            }
            Fault::Reconfigured | Fault::NodeLost => {
                tracing::info!("{fault}; restarting the kubelet");
                backoff.reset();
            }
        }
        tokio::time::sleep(backoff.delay()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_is_followed_by_another_attempt() {
        let (sender, mut attempts) = tokio::sync::mpsc::unbounded_channel();
        let _running = skiff_kube::Task::spawn(async move {
            keep_running(move || {
                sender.send(()).unwrap();
                async { panic!("in the node") }
            })
            .await;
        });
        for _ in 0..2 {
            assert_eq!(attempts.recv().await, Some(()));
        }
    }
}
