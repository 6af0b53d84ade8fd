//! Reconciles one pod with the runtime. Upstream: `pkg/kubelet/pod_workers.go`, `SyncPod` and its siblings.
//!
//! A sync reads the pod's sandboxes and containers, reports them, and takes the next steps. It waits for
//! nothing slow: pulls, hooks and stops are jobs that wake it when they end, so that the status stays current
//! and a deletion is never kept waiting.

mod cleanup;
mod conditions;
mod devices;
mod network;
mod plan;
mod pod_cidr;
mod resize;
mod restart_all;
mod sandbox;
mod start;
mod status;
mod stop;
mod supervise;
mod view;

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use skiff_kube::core::Pod;
use skiff_kube::meta::Time;
use skiff_kube::pod::{is_terminal, spec};
use skiff_kube::{Backoff, Object, jiff};
use skiff_tracing::{Span, SpanKind};
use skiff_volumes::PodVolumes;
use tokio::time::{Instant, timeout_at};

use crate::admission::limits;
use crate::blocked::{Blocked, Waiting};
use crate::context::Context;
use crate::images::Pulls;
use crate::job::Job;
use crate::prober::Prober;
use crate::prober::action::HookError;
use crate::spec::sources::PodSources;
use crate::state::{Kill, KillCause, PodContainer, PodHandle, Running, Stage, members};
use crate::volumes::VolumeManager;
use view::RuntimePodStatus;

/// After a call to the runtime or the system has failed.
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
/// No timer is set further ahead; one that is due later is set again.
const MAX_SLEEP: Duration = Duration::from_secs(24 * 3600);
/// A pod whose new image takes longer than this to pull is reported as not ready.
const MAX_REPLACEMENT_HOLD: Duration = Duration::from_secs(2);

/// Keeps an action that has failed from being repeated at every wake-up.
struct RetryBackoff {
    backoff: Backoff,
    not_before: Instant,
}

impl Default for RetryBackoff {
    fn default() -> RetryBackoff {
        RetryBackoff { backoff: RETRY, not_before: Instant::now() }
    }
}

impl RetryBackoff {
    /// Gives the time until the next attempt.
    fn failed(&mut self) -> Duration {
        let delay = self.backoff.delay();
        self.not_before = Instant::now() + delay;
        delay
    }

    /// The time until the next attempt, if it is not due.
    fn remaining(&self) -> Option<Duration> {
        self.not_before.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())
    }
}

struct Worker {
    context: Arc<Context>,
    handle: Arc<PodHandle>,
    view: RuntimePodStatus,
    sources: PodSources,
    volumes: PodVolumes,
    volume_manager: VolumeManager,
    devices: devices::PodDevices,
    pulls: Pulls,
    start_time: Time,
    /// When the worker began, until the pod is first Running.
    first_seen: Option<Instant>,
    /// When to sync although nothing has woken it.
    timer: Option<Instant>,
    retry: Backoff,

    has_dir: bool,
    /// Whether its volumes and directory are gone. An overdue tear-down releases the pod before that.
    is_torn_down: bool,
    /// The runtime handler, once it is known.
    handler: Option<String>,
    sandbox_pace: RetryBackoff,
    /// Its sandbox has a user namespace in which no container has been tried yet.
    has_new_user_namespace: bool,
    /// How many sandboxes had an address of a former podCIDR.
    stale_sandboxes: u8,
    admission: network::Admission,
    resize: resize::Resize,
    /// By the name of the container.
    starts: HashMap<String, start::Starts>,
    /// By the id of the container.
    probers: HashMap<String, Prober>,
    stops: HashMap<String, Job<()>>,
    pre_stops: HashMap<String, stop::PreStop>,
    /// The postStart hook that runs, with the id of its container. No other container starts meanwhile.
    post_start: Option<(String, Job<Result<(), HookError>>)>,
    /// There while the containers of a lost sandbox are stopped.
    vacating: Option<stop::Ending>,
    /// There from the moment when no container is to start again.
    ending: Option<stop::Ending>,
}

/// Works on a pod until it is removed and nothing of it is left.
pub(crate) async fn run(context: Arc<Context>, handle: Arc<PodHandle>) {
    context.devices.recover(&handle.pod());
    let mut worker = Worker::new(context, handle);
    loop {
        worker.timer = None;
        let timer = worker.context.metrics.pod_worker_duration.with_label_values(&["sync"]).start_timer();
        let span = worker.span();
        // Boxed, since a pod that sleeps should not hold the memory of one that starts.
        if skiff_tracing::scope(span.context(), Box::pin(worker.sync())).await.is_break() {
            return;
        }
        drop((timer, span));
        let woken = worker.handle.notify.notified();
        match worker.timer {
            Some(at) => drop(timeout_at(at, woken).await),
            None => woken.await,
        }
    }
}

impl Worker {
    fn new(context: Arc<Context>, handle: Arc<PodHandle>) -> Worker {
        let status = handle.state().status.clone().unwrap_or_default();
        Worker {
            view: RuntimePodStatus {
                interrupted: context.interrupted.clone(),
                ..RuntimePodStatus::remembering(&status)
            },
            sources: PodSources::new(context.clone(), handle.clone()),
            volumes: PodVolumes::new(context.config.pod_dir(&handle.uid)),
            volume_manager: VolumeManager::new(context.clone(), handle.clone()),
            pulls: Pulls::new(context.clone(), handle.notify.clone()),
            start_time: status.start_time.clone().unwrap_or_else(skiff_kube::now),
            first_seen: status.start_time.is_none().then(Instant::now),
            timer: None,
            retry: RETRY,
            devices: devices::PodDevices::default(),
            has_dir: false,
            is_torn_down: false,
            handler: None,
            sandbox_pace: RetryBackoff::default(),
            has_new_user_namespace: false,
            stale_sandboxes: 0,
            admission: network::Admission::default(),
            resize: resize::Resize::default(),
            starts: HashMap::new(),
            probers: HashMap::new(),
            stops: HashMap::new(),
            pre_stops: HashMap::new(),
            post_start: None,
            vacating: None,
            ending: None,
            context,
            handle,
        }
    }

    /// Starts the span of a sync.
    fn span(&self) -> Span {
        let Some(tracer) = &self.context.tracer else { return Span::default() };
        let name = if self.ending.is_some() { "syncTerminatingPod" } else { "syncPod" };
        let mut span = tracer.start(SpanKind::Internal, None, || name.to_owned());
        span.set("k8s.pod", &self.handle.key);
        span.set("k8s.pod.uid", &self.handle.uid);
        span.set("k8s.pod.name", &self.handle.key.name);
        span.set("k8s.namespace.name", &self.handle.key.namespace);
        span
    }

    fn wake_in(&mut self, delay: Duration) {
        let at = Instant::now() + delay.min(MAX_SLEEP);
        self.timer = Some(self.timer.map_or(at, |set| set.min(at)));
    }

    /// Syncs again after a back-off.
    fn failed(&mut self, what: &str, error: &dyn std::fmt::Display) {
        tracing::warn!(pod = %self.handle.key, %error, "cannot {what}; trying again");
        let delay = self.retry.delay();
        self.wake_in(delay);
    }

    async fn sync(&mut self) -> ControlFlow<()> {
        let refreshed = self.view.refresh(&self.context.cri, &self.handle.uid).await;
        if self.ending.is_none() && self.handle.state().kill.is_none() {
            self.enforce_deadline(&self.handle.pod());
        }
        let state = self.handle.state().clone();
        let (pod, members) = (&*state.pod, &members(&state.pod));
        if self.view.is_known {
            self.view.complete_lost_init_containers(members);
            self.supervise(pod, members).await;
        }
        if let Err(error) = refreshed {
            // Probes and volumes go on while the runtime is away.
            if self.view.is_known && self.ending.is_none() {
                if self.has_dir {
                    self.sync_volumes(pod).await;
                }
                self.publish(pod, members, Stage::Running);
            }
            tracing::debug!(pod = %self.handle.key, %error, "cannot list the pod's containers; trying again");
            let delay = self.retry.delay().min(Duration::from_secs(2));
            self.wake_in(delay);
            return ControlFlow::Continue(());
        }
        // Of an orphan, the hook knows more than its worker does.
        if pod.spec.is_some() {
            self.report_addresses(pod);
        }
        let is_ended = state.removed
            || state.kill.is_some()
            || pod.metadata.deletion_timestamp.is_some()
            || is_terminal(pod);
        if !is_ended && self.ending.is_none() && restart_all::apply(members, &mut self.view) {
            self.post_start = None;
        }
        if is_ended || self.ending.is_some() || plan::has_finished(pod, members, &self.view) {
            return self.end(&state, members).await;
        }
        if plan::is_finishing(pod, members, &self.view) {
            self.probers.values().for_each(Prober::stop_liveness_and_startup);
        }
        self.retry.reset();
        if self.replacement_hold(members).is_none() {
            self.publish(pod, members, Stage::Running);
        }
        if self.act(pod, members).await {
            self.handle.wake();
        } else if let Some(hold) = self.replacement_hold(members).filter(|hold| !hold.is_zero()) {
            self.wake_in(hold);
        } else {
            self.publish(pod, members, Stage::Running);
        }
        ControlFlow::Continue(())
    }

    /// If a container was stopped for a changed definition and nothing has failed since: how much longer the
    /// status may wait for its replacement. Upstream stops, pulls and starts between two statuses, so that a new
    /// image alone never makes a pod unready.
    fn replacement_hold(&self, members: &[PodContainer<'_>]) -> Option<Duration> {
        let hold = |member: &PodContainer<'_>| {
            let run = self.view.latest(member.name()).filter(|run| run.has_exited() && run.stop.is_some())?;
            let has_failed = self.starts.get(member.name()).is_some_and(|starts| starts.waiting.is_some());
            (!has_failed && run.is_outdated(member))
                .then(|| MAX_REPLACEMENT_HOLD.saturating_sub(supervise::age(run.status.finished_at)))
        };
        members.iter().filter_map(hold).min()
    }

    /// Takes the next steps; says whether the runtime has changed by them.
    async fn act(&mut self, pod: &Pod, members: &[PodContainer<'_>]) -> bool {
        self.check_pod_cidr(pod);
        let lost_sandbox = !self.view.has_ready_sandbox(pod);
        self.stop_marked(pod, members, lost_sandbox);
        self.prune(pod).await;
        if lost_sandbox && pod.annotation(skiff_kube::checkpoint::AWAITS_SERVER).is_some() {
            return false;
        }
        // Ephemeral containers and metadata can be added after admission. What runs goes on.
        if let Err(exceeded) = limits::check(pod) {
            self.context.recorder.warning(
                &pod.reference(),
                limits::REASON,
                format!("No container starts: {exceeded}"),
            );
            if self.view.is_running() {
                self.sync_volumes(pod).await;
            }
            return false;
        }
        if !self.prepare(pod, members).await || !self.prepare_devices(pod) {
            return false;
        }
        if lost_sandbox {
            return !self.view.is_running() && self.create_sandbox(pod).await;
        }
        let resized = self.resize_containers(pod, members).await;
        let created = self.start_containers(pod, members).await;
        let is_blocked = self.starts.values().any(|starts| starts.waiting.is_some());
        if created || is_blocked {
            self.count_user_namespace(is_blocked);
        }
        created || resized
    }

    fn enforce_deadline(&mut self, pod: &Pod) {
        let Some(limit) = spec(pod).active_deadline_seconds.filter(|_| !is_terminal(pod)) else { return };
        let left = limit.saturating_sub(jiff::Timestamp::now().as_second() - self.start_time.0.as_second());
        if left > 0 {
            return self.wake_in(Duration::from_secs(left.unsigned_abs()));
        }
        let (reason, message) =
            ("DeadlineExceeded", "Pod was active on the node longer than the specified deadline");
        self.context.recorder.normal(&pod.reference(), reason, message);
        self.handle.kill(Kill {
            cause: KillCause::Deadline,
            reason: reason.into(),
            message: message.into(),
            grace: None,
        });
    }

    /// Hands the status to the status manager, if it has changed.
    fn publish(&mut self, pod: &Pod, members: &[PodContainer<'_>], stage: Stage) {
        let state = self.handle.state().clone();
        let status = self.status(pod, members, &state, stage);
        if let Some(seen) = self.first_seen.take_if(|_| status.phase.as_deref() == Some("Running")) {
            self.context.metrics.pod_start_duration.observe(seen.elapsed().as_secs_f64());
        }
        let running = self.view.instances.iter().filter(|instance| instance.is_running());
        let running = running.map(|instance| Running {
            id: instance.id().to_owned(),
            log: instance.status.log_path.clone().into(),
        });
        let changed = !state.observed || state.status.as_deref() != Some(&status);
        let mut state = self.handle.state();
        (state.running, state.observed, state.stage) = (running.collect(), true, state.stage.max(stage));
        if changed {
            state.status = Some(Arc::new(status));
            self.context.pods.outdated.add(self.handle.key.clone());
        }
    }
}
