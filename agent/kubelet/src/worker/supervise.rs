//! Looks at the containers that the runtime has: their probes, hooks and termination messages, and which of
//! them have to stop.

use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::time::Duration;

use skiff_cri::pb::ContainerState;
use skiff_kube::core::Pod;
use skiff_kube::{Object, jiff};

use super::plan::restarts_on_failure;
use super::start::container_type;
use super::view::{ContainerRecord, Stop};
use super::{Waiting, Worker};
use crate::job::blocking;
use crate::prober::action::Target;
use crate::prober::{Kind, Prober};
use crate::spec::container::termination_log;
use crate::spec::resources::inherited_limits;
use crate::state::PodContainer;

/// The bytes of a termination message: of one container, and of all of a pod.
const MAX_MESSAGE: usize = 4 << 10;
const MAX_MESSAGES: usize = 12 << 10;
/// What FallbackToLogsOnError takes of the log.
const LOG_LINES: usize = 80;
const LOG_BYTES: usize = 2 << 10;

/// The time since a moment that the runtime names.
pub(super) fn age(nanos: i64) -> Duration {
    let elapsed = jiff::Timestamp::now().as_nanosecond() - i128::from(nanos);
    Duration::from_nanos(elapsed.try_into().unwrap_or(0))
}

impl Worker {
    pub(super) async fn supervise(&mut self, pod: &Pod, members: &[PodContainer<'_>]) {
        self.finish_post_start(pod, members);
        let mut instances = std::mem::take(&mut self.view.instances);
        self.probers.retain(|id, _| instances.iter().any(|run| run.id() == id && run.is_running()));
        for run in &mut instances {
            let Some(member) = members.iter().find(|member| member.name() == run.name()) else { continue };
            if run.has_exited() && run.message.is_none() {
                run.message = Some(self.termination_message(member, run, members.len()).await);
                let code = run.status.exit_code.to_string();
                let labels = [container_type(member), code.as_str(), run.status.reason.as_str()];
                self.context.metrics.terminated_containers.with_label_values(&labels).inc();
            }
            if run.is_running() && !run.starting {
                run.resources.get_or_insert_with(|| member.spec.resources.clone().unwrap_or_default());
                run.inherited.get_or_insert_with(|| inherited_limits(pod, member));
                self.probe(pod, member, run);
                if run.stop.is_none() && self.ending.is_none() {
                    run.stop = reason_to_stop(pod, member, run);
                }
            }
        }
        self.view.instances = instances;
    }

    pub(super) fn target(&self, pod: &Pod, member: &PodContainer<'_>, id: &str) -> Target {
        let ip = self.pod_ips(pod).into_iter().next().unwrap_or_default();
        Target {
            id: id.to_owned(),
            ip,
            pod: pod.reference(),
            container: member.spec.clone().into_owned(),
            pacer: self.handle.pacer.clone(),
        }
    }

    fn probe(&mut self, pod: &Pod, member: &PodContainer<'_>, run: &mut ContainerRecord) {
        let spec = &member.spec;
        if spec.startup_probe.is_none() && spec.liveness_probe.is_none() && spec.readiness_probe.is_none() {
            (run.health.started, run.health.ready) = (true, true);
            return;
        }
        if !self.probers.contains_key(run.id()) {
            let (context, handle, target) =
                (self.context.clone(), self.handle.clone(), self.target(pod, member, run.id()));
            let prober = Prober::start(
                context,
                handle,
                target,
                member.reference(pod),
                age(run.status.started_at),
                run.health,
            );
            self.probers.insert(run.id().to_owned(), prober);
        }
        run.health = self.probers.get(run.id()).map(Prober::health).unwrap_or_default();
    }

    fn finish_post_start(&mut self, pod: &Pod, members: &[PodContainer<'_>]) {
        let Some((id, result)) =
            self.post_start.as_ref().and_then(|(id, hook)| Some((id.clone(), hook.take()?)))
        else {
            return;
        };
        self.post_start = None;
        let Some(run) = self.view.by_id(&id) else { return };
        let Some(member) = members.iter().find(|member| member.name() == run.name()) else { return };
        let Err(error) = result else { return run.starting = false };
        // The hook's output may hold secrets, and events are read more widely than pods.
        self.context.recorder.warning(&member.reference(pod), "FailedPostStartHook", "PostStartHook failed");
        run.stop = Some(Stop { message: "FailedPostStartHook".to_owned(), grace: None, restart: false });
        let waiting =
            Waiting { reason: "PostStartHookError", message: format!("PostStartHook failed: {error}") };
        self.starts.entry(member.name().to_owned()).or_default().waiting = Some(waiting);
    }

    async fn termination_message(
        &self,
        member: &PodContainer<'_>,
        run: &ContainerRecord,
        containers: usize,
    ) -> String {
        let file = termination_log(&self.context.config, &self.handle.uid, member.name(), run.attempt());
        let mut own = blocking(move || read_end(&file).unwrap_or_default()).await;
        let falls_back = member.spec.termination_message_policy.as_deref() == Some("FallbackToLogsOnError");
        if own.is_empty() && falls_back && run.status.exit_code != 0 {
            own = skiff_kubelet_server::tail(Path::new(&run.status.log_path), LOG_LINES, LOG_BYTES)
                .await
                .unwrap_or_default();
        }
        let mut message = match (run.status.message.as_str(), own.as_str()) {
            (one, "") | ("", one) => one.to_owned(),
            (runtime, own) => format!("{runtime}: {own}"),
        };
        message.truncate(message.floor_char_boundary(MAX_MESSAGES / containers.max(1)));
        message
    }
}

fn read_end(file: &Path) -> io::Result<String> {
    let (mut file, mut bytes) = (std::fs::File::open(file)?, Vec::new());
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(MAX_MESSAGE as u64)))?;
    file.take(MAX_MESSAGE as u64).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn reason_to_stop(pod: &Pod, member: &PodContainer<'_>, run: &ContainerRecord) -> Option<Stop> {
    let on_failure = restarts_on_failure(pod, member);
    let (why, grace, restart) = if run.status.state() == ContainerState::ContainerUnknown {
        ("is in an unknown state".to_owned(), None, on_failure)
    } else if run.is_outdated(member) {
        ("definition changed".to_owned(), None, true)
    } else {
        let (kind, probe) = match run.health.failed? {
            Kind::Startup => ("startup", &member.spec.startup_probe),
            _ => ("liveness", &member.spec.liveness_probe),
        };
        (
            format!("failed {kind} probe"),
            probe.as_ref().and_then(|probe| probe.termination_grace_period_seconds),
            on_failure,
        )
    };
    let message =
        format!("Container {} {why}{}", member.name(), if restart { ", will be restarted" } else { "" });
    Some(Stop { message, grace, restart })
}
