//! Ends the pods that a critical one preempts, and has it wait for them.
//!
//! Upstream: `pkg/kubelet/preemption`.

use std::time::Duration;

use skiff_kube::Object;
use skiff_kube::core::Pod;

use crate::admission::{Candidate, Rejection, preemption};
use crate::context::Context;
use crate::state::{Kill, KillCause, PodHandle, is_critical, is_static};

const REASON: &str = "Preempting";
const MESSAGE: &str = "Preempted in order to admit critical pod";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn is_preempted(handle: &PodHandle) -> bool {
    handle.state().kill.as_ref().is_some_and(|kill| kill.cause == KillCause::Preempted)
}

/// Makes room for a critical pod that lacks resources, and revises the verdict of admission then. A static pod is
/// admitted without having them.
pub(super) fn make_room(
    context: &Context,
    pod: &Pod,
    verdict: Result<(), Rejection>,
) -> Result<(), Rejection> {
    let may_lack = match &verdict {
        Ok(()) => is_static(pod),
        Err(rejection) => matches!(rejection, Rejection::OutOf { .. }),
    };
    let Some(node) = context.node.borrow().clone().filter(|_| may_lack) else { return verdict };
    let active = context.pods.active();
    let others: Vec<_> =
        active.iter().filter(|other| !is_preempted(other)).map(|other| other.pod()).collect();
    let Some(victims) = preemption::victims(&Candidate::new(context, pod, Some(&*node), &others)) else {
        return verdict;
    };
    for victim in victims.iter().filter_map(|victim| context.pods.get(victim.uid())) {
        tracing::info!(pod = %victim.key, preemptor = %pod.key(), "preempting a pod");
        context.recorder.warning(&victim.pod().reference(), REASON, MESSAGE);
        victim.kill(Kill {
            cause: KillCause::Preempted,
            reason: REASON.into(),
            message: MESSAGE.into(),
            grace: None,
        });
    }
    Ok(())
}

/// Holds back a new critical pod while preempted ones run, unless it ends first.
pub(super) async fn wait_for_victims(context: &Context, handle: &PodHandle) {
    let waits = || {
        let state = handle.state().clone();
        let is_new = state.status.as_ref().is_none_or(|status| status.start_time.is_none());
        let ends = state.removed || state.kill.is_some() || state.pod.metadata.deletion_timestamp.is_some();
        is_new
            && !ends
            && is_critical(&state.pod)
            && context.pods.active().iter().any(|other| is_preempted(other))
    };
    while waits() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
