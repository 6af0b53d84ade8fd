//! Graceful node shutdown: terminates the pods by priority before the host goes down.
//!
//! Upstream: `pkg/kubelet/nodeshutdown/nodeshutdown_manager.go`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use skiff_kube::Backoff;
use skiff_kube::pod::{is_terminal, spec};
use tokio::time::{sleep, timeout};

use super::logind::Logind;
use super::{dbus, interrupted};
use crate::Config;
use crate::context::Context;
use crate::job::holds_within;
use crate::state::{CRITICAL_PRIORITY, Kill, KillCause, PodHandle, Stage, is_static};

const RECONNECT: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// After the last grace period, for the final statuses to reach the API server.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// A runtime that hangs must not use up the grace period.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// The grace period of each group of pods, by its lowest priority.
type Groups = BTreeMap<i32, Duration>;

fn groups(config: &Config) -> Groups {
    let (total, critical) = (config.shutdown_grace_period, config.shutdown_grace_period_critical_pods);
    match total.is_zero() {
        true => config.shutdown_grace_period_by_pod_priority.clone(),
        false => [(0, total.saturating_sub(critical)), (CRITICAL_PRIORITY, critical)].into(),
    }
}

/// The first group also has the pods below its priority.
fn group_of(groups: &Groups, priority: i32) -> Option<i32> {
    groups.range(..=priority).next_back().or(groups.first_key_value()).map(|(lowest, _)| *lowest)
}

pub(crate) async fn run(context: Arc<Context>) {
    if !context.config.has_graceful_shutdown() {
        return std::future::pending().await;
    }
    let groups = groups(&context.config);
    let (mut backoff, mut reported) = (RECONNECT, false);
    loop {
        let Err(error) = watch(&context, &groups, &mut reported).await;
        // The bus ends in a shutdown too.
        if !*context.shutting_down.borrow() && !std::mem::replace(&mut reported, true) {
            warn(
                &context,
                format!("shutdownGracePeriod has no effect until systemd-logind responds: {error}"),
            );
        }
        sleep(backoff.delay()).await;
    }
}

fn warn(context: &Context, message: String) {
    tracing::warn!("{message}");
    context.recorder.warning(&context.node_reference(), "FailedInhibitShutdown", message);
}

async fn watch(context: &Context, groups: &Groups, reported: &mut bool) -> Result<Infallible, dbus::Error> {
    let (mut logind, mut lock) = (Logind::connect().await?, None);
    let total: Duration = groups.values().sum();
    loop {
        let shutting_down = logind.is_shutting_down().await?;
        if context.shutting_down.send_replace(shutting_down) != shutting_down {
            let what = if shutting_down { "event" } else { "cancellation" };
            let message = format!("Shutdown manager detected shutdown {what}");
            tracing::info!("{message}");
            context.recorder.normal(&context.node_reference(), "Shutdown", message);
            context.node_changed.notify_one();
            if shutting_down { terminate_pods(context, groups).await } else { restart_static_pods(context) }
        }
        if shutting_down {
            lock = None;
        } else if lock.is_none() {
            lock = Some(logind.inhibit().await?);
            let delay = logind.raise_max_delay(total + RECORD_TIMEOUT + REPORT_TIMEOUT).await?;
            if delay < total {
                warn(
                    context,
                    format!(
                        "pods get {delay:?} of {total:?} at a shutdown; raise InhibitDelayMaxSec in logind.conf"
                    ),
                );
            }
            tracing::info!(grace_period = ?total, "graceful node shutdown is enabled");
            *reported = false;
        }
        logind.changed().await?;
    }
}

async fn terminate_pods(context: &Context, groups: &Groups) {
    // For the pods whose final status does not reach a server.
    let _ = timeout(RECORD_TIMEOUT, interrupted::record(&context.config.root_dir, &context.cri)).await;
    for (lowest, period) in groups {
        let mut pods = context.pods.active();
        pods.retain(|handle| group_of(groups, spec(&handle.pod()).priority.unwrap_or(0)) == Some(*lowest));
        for handle in &pods {
            handle.kill(Kill {
                cause: KillCause::NodeShutdown,
                reason: "Terminated".to_owned(),
                message: "Pod was terminated in response to imminent node shutdown.".to_owned(),
                grace: Some(period.as_secs().cast_signed()),
            });
        }
        // Their volumes are unmounted while the CSI drivers of a later group still run.
        holds_within(*period, || pods.iter().all(|handle| handle.state().stage == Stage::Released)).await;
    }
    let is_reported = |handle: &Arc<PodHandle>| {
        let state = handle.state();
        state.stage > Stage::Running && (state.removed || is_static(&state.pod) || is_terminal(&state.pod))
    };
    let reported = holds_within(REPORT_TIMEOUT, || context.pods.all().iter().all(is_reported)).await;
    tracing::info!(reported, "terminated the pods; the shutdown proceeds");
}

/// No controller replaces them. The dispatcher adds a removed pod again while its file exists.
fn restart_static_pods(context: &Context) {
    for handle in context.pods.all() {
        let mut state = handle.state();
        if is_static(&state.pod) && state.kill.is_some() {
            state.removed = true;
            handle.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_gets_the_period_of_the_highest_group_that_it_reaches() {
        let periods = |flags: &str| {
            let mut config = Config::new("n".to_owned(), Vec::new());
            flags.split_whitespace().for_each(|flag| drop(config.set_flag(flag).unwrap()));
            let groups = groups(&config);
            [-1, 999, 1000, CRITICAL_PRIORITY]
                .map(|priority| Some(groups[&group_of(&groups, priority)?].as_secs()))
        };
        assert_eq!(periods(""), [None; 4]);
        assert_eq!(
            periods("shutdown-grace-period=30s shutdown-grace-period-critical-pods=10s"),
            [20, 20, 20, 10].map(Some)
        );
        assert_eq!(periods("shutdown-grace-period-by-pod-priority=1000=5s,10=7s"), [7, 7, 5, 5].map(Some));
    }
}
