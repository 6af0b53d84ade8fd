//! What a Job and its pod report.

use skiff_kube::api::batch::v1::Job;
use skiff_kube::core::{ContainerState, Pod};
use skiff_kube::{Object, conditions};

use crate::names::{ATTEMPT, CONFIG_HASH};

/// The reasons for which a container waits while all is well.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Active,
    Suspended,
    Complete,
    /// With the Unix time of it.
    Failed(i64),
}

pub(crate) fn phase(job: &Job) -> Phase {
    let condition = |type_| {
        let condition = conditions::find(&job.status.as_ref()?.conditions, type_)?;
        (condition.status == "True").then_some(condition)
    };
    match condition("Failed") {
        Some(failed) => {
            Phase::Failed(failed.last_transition_time.as_ref().map_or(0, |time| time.0.as_second()))
        }
        None if condition("Complete").is_some() => Phase::Complete,
        None if condition("Suspended").is_some() => Phase::Suspended,
        None => Phase::Active,
    }
}

pub(crate) fn attempt(job: &Job) -> u32 {
    job.annotation(ATTEMPT).and_then(|number| number.parse().ok()).unwrap_or(1)
}

pub(crate) fn config_hash(job: &Job) -> Option<&str> {
    job.annotation(CONFIG_HASH)?.strip_prefix("SHA256=")
}

fn states(pod: &Pod) -> impl Iterator<Item = &ContainerState> {
    let lists =
        pod.status.iter().flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    lists.flatten().flatten().filter_map(|container| container.state.as_ref())
}

/// The Unix time since which helm runs in a pod.
pub(crate) fn running_since(pod: &Pod) -> Option<i64> {
    states(pod).find_map(|state| Some(state.running.as_ref()?.started_at.as_ref()?.0.as_second()))
}

/// Why a pod's container cannot start, such as an image that cannot be pulled.
pub(crate) fn start_error(pod: &Pod) -> Option<String> {
    states(pod).find_map(|state| {
        let waiting = state.waiting.as_ref()?;
        let reason = waiting.reason.as_deref().filter(|reason| !STARTING.contains(reason))?;
        Some(format!("{reason}: {}", waiting.message.as_deref().unwrap_or_default()))
    })
}

/// Why no node takes a pod.
pub(crate) fn unschedulable(pod: &Pod) -> Option<String> {
    let scheduled = conditions::find(&pod.status.as_ref()?.conditions, "PodScheduled")?;
    scheduled.message.clone().filter(|_| scheduled.status == "False")
}

/// Why a pod failed: helm's error, where it printed one.
pub(crate) fn failure(pod: &Pod) -> Option<String> {
    let mut ended = states(pod).filter_map(|state| state.terminated.as_ref());
    let Some(ended) = ended.find(|ended| ended.exit_code != 0) else {
        return pod.status.as_ref()?.message.clone();
    };
    let output = ended.message.as_deref().unwrap_or_default().trim();
    // The cause of a failed `repo update` is printed before its error.
    let start = ["...Unable to get an update", "Error: "].iter().find_map(|mark| output.find(mark));
    Some(match start {
        Some(start) => output[start..].trim_start_matches('.').to_owned(),
        None => {
            let reason = ended.reason.as_deref().unwrap_or("Error");
            format!("helm ended with exit code {} ({reason}) {output}", ended.exit_code).trim_end().to_owned()
        }
    })
}
