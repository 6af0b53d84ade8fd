//! Unmounts the persistent and CSI volumes of a pod, from what its directory holds: an orphan has no spec.
//!
//! Upstream: `UnmountVolume` of `pkg/volume/util/operationexecutor`, and `WaitForUnmount`.

use std::sync::Arc;
use std::time::Duration;

use skiff_kube::{Backoff, Object};
use tokio::time::{Instant, sleep};

use crate::context::Context;
use crate::job::Job;
use crate::state::PodHandle;

const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// How long a volume can keep its Pod from being deleted. The tear-down goes on after that.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Unmount(#[from] skiff_volumes::TearDownError),
    #[error(transparent)]
    Csi(#[from] skiff_csi::Error),
}

/// How far a tear-down is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// It is waited for this much longer.
    Pending(Duration),
    /// It goes on, and the pod's directory must stay, but nothing else waits for it.
    Overdue,
    Done,
}

pub(super) struct TearDown {
    /// `None` once it is done.
    job: Option<Job<()>>,
    deadline: Instant,
}

impl TearDown {
    /// `idle` ends when no set-up can mount anything any more.
    pub(super) fn start(
        context: &Arc<Context>,
        handle: &Arc<PodHandle>,
        idle: impl Future<Output = ()> + Send + 'static,
    ) -> TearDown {
        let (context, pod) = (context.clone(), handle.clone());
        let job = Job::spawn(&handle.notify, async move {
            let overdue = async {
                sleep(TIMEOUT).await;
                let message =
                    format!("Volumes are not unmounted after {TIMEOUT:?}; the pod no longer waits for them");
                warn(&context, &pod, message);
                std::future::pending().await
            };
            tokio::select! {
                () = run(&context, &pod, idle) => {}
                () = overdue => {}
            }
        });
        TearDown { job: Some(job), deadline: Instant::now() + TIMEOUT }
    }

    pub(super) fn progress(&mut self) -> Progress {
        self.job.take_if(|job| job.take().is_some());
        match self.deadline.checked_duration_since(Instant::now()) {
            _ if self.job.is_none() => Progress::Done,
            Some(left) if !left.is_zero() => Progress::Pending(left),
            _ => Progress::Overdue,
        }
    }
}

async fn run(context: &Context, handle: &PodHandle, idle: impl Future<Output = ()>) {
    idle.await;
    let (mut backoff, mut recorded) = (RETRY, String::new());
    while let Err(error) = attempt(context, &handle.uid).await {
        let message = format!("UnmountVolume.TearDown failed: {error}");
        if message != recorded {
            recorded.clone_from(&message);
            warn(context, handle, message);
        }
        sleep(backoff.delay()).await;
    }
}

async fn attempt(context: &Context, uid: &str) -> Result<(), Error> {
    let dir = context.config.pod_dir(uid);
    skiff_volumes::unmount_sub_paths(&dir).await?;
    let (mounts, csi) = tokio::join!(skiff_volumes::unmount_persistent(&dir), context.csi.tear_down(uid));
    mounts?;
    Ok(csi?)
}

fn warn(context: &Context, handle: &PodHandle, message: String) {
    tracing::warn!(pod = %handle.key, uid = handle.uid, cause = message, "cannot unmount the pod's volumes; trying again");
    if !handle.state().removed {
        context.recorder.warning(&handle.pod().reference(), "FailedUnmount", message);
    }
}
