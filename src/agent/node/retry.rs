//! Keeps a failure of the node from the process around it: one line in the log, and another attempt
//! where the cause may go away.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use skiff_kube::Backoff;
use tokio::task::JoinSet;

const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MOST: Duration = Duration::from_secs(30);
/// An attempt that lasted this long has worked: its end is news, whatever was logged before.
const STEADY_AFTER: Duration = Duration::from_secs(120);

/// Why the node does not run. The texts say what is missing and what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// It stays as it is until the process is started in another way.
    #[error("{0}")]
    Permanent(String),
    /// It may go away.
    #[error("{0}")]
    Temporary(String),
    /// The cluster's settings are not those that the node was started with.
    #[error("the cluster configuration changed")]
    Reconfigured,
}

impl Fault {
    /// One that may go away.
    pub(crate) fn temporary(cause: impl ToString) -> Fault {
        Fault::Temporary(cause.to_string())
    }
}

/// Makes attempts, each as a task of its own so that a panic ends nothing else, until it is dropped.
pub(crate) async fn keep_running<F>(mut attempt: impl FnMut() -> F) -> Infallible
where
    F: Future<Output = Result<Infallible, Fault>> + Send + 'static,
{
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MOST);
    let mut logged = None;
    let mut task = JoinSet::new();
    loop {
        let since = Instant::now();
        task.spawn(attempt());
        let fault = match task.join_next().await {
            Some(Ok(Err(fault))) => fault,
            _ => Fault::temporary("the node panicked; please report this with the log lines above"),
        };
        if since.elapsed() >= STEADY_AFTER {
            backoff.reset();
            logged = None;
        }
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
            Fault::Reconfigured => {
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
