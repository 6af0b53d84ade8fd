//! Stops containers, and ends a pod. Upstream: `killContainer` and `SyncTerminatingPod`.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, join_all, pending};
use skiff_kube::core::{ObjectReference, Pod};
use skiff_kube::pod::is_terminal;
use skiff_kube::{Object, core};
use skiff_tracing::in_current_span;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout_at};

use super::view::{ContainerRecord, Stop};
use super::{RETRY, Worker, plan};
use crate::context::Context;
use crate::job::Job;
use crate::prober::Prober;
use crate::prober::action::{self, Target};
use crate::spec::grace_period;
use crate::state::{PodContainer, PodState, Role, Stage, is_static};

/// What a container has between SIGTERM and SIGKILL at least, whatever its hook took.
const MIN_GRACE: i64 = 2;
/// A pod with more seconds than these to stop has its volumes kept current: its token may expire.
const LONG_GRACE: i64 = 60;
/// After a stop that the runtime has confirmed and not done.
const STOP_AGAIN: Duration = Duration::from_secs(1);

/// The stop of all containers of a pod.
pub(super) struct Ending {
    /// When its containers are killed.
    deadline: Instant,
    job: Option<Job<()>>,
}

/// What is left to do of a container's `Killing` event and preStop hook. A stop that replaces another, as when the pod
/// is deleted or its grace period shortened, goes on with it: the hook is neither repeated nor cut short.
#[derive(Clone, Default)]
pub(super) struct PreStop(Arc<Mutex<Option<BoxFuture<'static, ()>>>>);

/// One container to stop.
struct Stopping {
    target: Target,
    reference: ObjectReference,
    role: Role,
    pre_stop: PreStop,
}

fn stop_message(run: &ContainerRecord) -> String {
    format!("Stopping container {}", run.name())
}

fn deadline(grace: i64) -> Instant {
    Instant::now() + Duration::from_secs(grace.clamp(1, i32::MAX.into()).unsigned_abs())
}

/// The seconds that a pod which ends has from now.
fn ending_grace(state: &PodState) -> i64 {
    let own = match state.removed && !is_static(&state.pod) {
        true => 0,
        false => state.pod.metadata.deletion_grace_period_seconds.unwrap_or_else(|| grace_period(&state.pod)),
    };
    state.kill.as_ref().and_then(|kill| kill.grace).map_or(own, |most| own.min(most))
}

impl Worker {
    fn stopping(&self, pod: &Pod, members: &[PodContainer<'_>], run: &ContainerRecord) -> Stopping {
        match members.iter().find(|member| member.name() == run.name()) {
            Some(member) => {
                let (target, reference) = (self.target(pod, member, run.id()), member.reference(pod));
                let pre_stop = self.pre_stops.get(run.id()).cloned().unwrap_or_else(|| {
                    let message =
                        run.stop.as_ref().map_or_else(|| stop_message(run), |stop| stop.message.clone());
                    PreStop::new(self.context.clone(), target.clone(), reference.clone(), message)
                });
                Stopping { target, reference, role: member.role, pre_stop }
            }
            // Of an orphan nothing is known.
            None => {
                let target = Target {
                    id: run.id().to_owned(),
                    ip: String::new(),
                    pod: pod.reference(),
                    container: core::Container::default(),
                    pacer: self.handle.pacer.clone(),
                };
                Stopping {
                    target,
                    reference: pod.reference(),
                    role: Role::Regular,
                    pre_stop: PreStop::default(),
                }
            }
        }
    }

    /// Cancels the hooks of containers that have exited.
    fn prune_pre_stops(&mut self) {
        self.pre_stops
            .retain(|id, _| self.view.instances.iter().any(|run| run.id() == id && run.is_running()));
    }

    /// Stops the containers of a pod that goes on: those that are marked, and all whose sandbox is lost.
    pub(super) fn stop_marked(&mut self, pod: &Pod, members: &[PodContainer<'_>], lost_sandbox: bool) {
        let newest = self.view.sandboxes.first().filter(|_| !lost_sandbox).map(|sandbox| sandbox.id.clone());
        for run in self.view.instances.iter_mut().filter(|run| run.is_running() && run.sandbox != newest) {
            let restart = members
                .iter()
                .any(|member| member.name() == run.name() && plan::restarts_on_failure(pod, member));
            let message = stop_message(run);
            run.stop.get_or_insert(Stop { message, grace: None, restart });
        }
        let begun = self.vacating.take();
        if lost_sandbox && self.view.is_running() {
            self.stops.clear();
            self.vacating = Some(self.stop_containers(pod, members, begun, grace_period(pod)));
            return;
        }
        self.prune_pre_stops();
        let view = &self.view;
        self.stops.retain(|id, job| {
            job.take().is_none() && view.instances.iter().any(|run| run.id() == id && run.is_running())
        });
        for run in view.instances.iter().filter(|run| run.is_running()) {
            let Some(stop) = run.stop.as_ref().filter(|_| !self.stops.contains_key(run.id())) else {
                continue;
            };
            let stopping = self.stopping(pod, members, run);
            self.pre_stops.insert(run.id().to_owned(), stopping.pre_stop.clone());
            let work = stop_all(
                self.context.clone(),
                vec![stopping],
                deadline(stop.grace.unwrap_or_else(|| grace_period(pod))),
            );
            self.stops.insert(run.id().to_owned(), Job::spawn(&self.handle.notify, in_current_span(work)));
        }
    }

    /// Takes the next step of: stop the containers, stop the sandbox, report, release, and remove.
    pub(super) async fn end(&mut self, state: &PodState, members: &[PodContainer<'_>]) -> ControlFlow<()> {
        let pod = &*state.pod;
        if self.ending.is_none() {
            (self.post_start, self.vacating) = (None, None);
            self.stops.clear();
            self.pulls.retain(|_, _| false);
            self.starts.clear();
        }
        self.probers.values().for_each(Prober::stop_liveness_and_startup);
        let begun = self.ending.take();
        self.ending = Some(self.stop_containers(pod, members, begun, ending_grace(state)));
        if self.view.is_running() {
            self.publish(pod, members, Stage::Running);
            if !state.removed && ending_grace(state) > LONG_GRACE {
                self.sync_volumes(pod).await;
            }
            return ControlFlow::Continue(());
        }
        if state.stage == Stage::Running {
            if let Err(error) = self.stop_sandboxes(0).await {
                self.context.recorder.warning(
                    &pod.reference(),
                    "FailedKillPod",
                    format!("error killing pod: {error}"),
                );
                self.failed("stop the pod's sandbox", &error);
                return ControlFlow::Continue(());
            }
            if !self.release_devices() {
                return ControlFlow::Continue(());
            }
            self.sources.clear();
            self.report_end(state, members);
        }
        self.release(state).await
    }

    fn report_end(&mut self, state: &PodState, members: &[PodContainer<'_>]) {
        let stored = state.pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
        let says_running =
            stored.filter_map(|container| container.state.as_ref()).any(|state| state.running.is_some());
        // What was reported of a pod that had ended before this worker began is final.
        if !state.observed && is_terminal(&state.pod) && !says_running {
            let mut shared = self.handle.state();
            (shared.status, shared.observed, shared.stage) = (None, true, Stage::Stopped);
        } else {
            self.publish(&state.pod, members, Stage::Stopped);
        }
        self.context.pods.changed.notify_one();
    }

    /// Begins to stop all containers, or goes on with that. They have no more than `grace` seconds from now.
    fn stop_containers(
        &mut self,
        pod: &Pod,
        members: &[PodContainer<'_>],
        begun: Option<Ending>,
        grace: i64,
    ) -> Ending {
        self.prune_pre_stops();
        let due = deadline(grace);
        let mut ending = begun.unwrap_or(Ending { deadline: due, job: None });
        if due < ending.deadline {
            (ending.deadline, ending.job) = (due, None);
        }
        ending.job.take_if(|job| !self.view.is_running() || job.take().is_some());
        if ending.job.is_none() && self.view.is_running() {
            let mut running: Vec<_> = self.view.instances.iter().filter(|run| run.is_running()).collect();
            running.sort_by_key(|run| members.iter().position(|member| member.name() == run.name()));
            let all: Vec<_> = running.into_iter().map(|run| self.stopping(pod, members, run)).collect();
            self.pre_stops.extend(all.iter().map(|stop| (stop.target.id.clone(), stop.pre_stop.clone())));
            ending.job = Some(Job::spawn(
                &self.handle.notify,
                in_current_span(stop_all(self.context.clone(), all, ending.deadline)),
            ));
        }
        ending
    }
}

/// Runs all preStop hooks at once. A sidecar is signalled when the regular containers and the sidecars after it
/// have stopped, or the time is over.
async fn stop_all(context: Arc<Context>, containers: Vec<Stopping>, deadline: Instant) {
    let (context, began) = (&*context, Instant::now());
    let is_ignored = |container: &Stopping| matches!(container.role, Role::Init | Role::Ephemeral);
    let stopped = &watch::Sender::new(containers.iter().map(is_ignored).collect::<Vec<_>>());
    let stops = containers.iter().enumerate().map(|(at, container)| async move {
        let _ = timeout_at(deadline, container.pre_stop.finish()).await;
        if container.role == Role::Sidecar {
            let mut stopped = stopped.subscribe();
            let _ =
                timeout_at(deadline, stopped.wait_for(|stopped| stopped[at + 1..].iter().all(|done| *done)))
                    .await;
        }
        // An overdue hook lasts as long as its container: the runtime kills a command whose call is dropped.
        tokio::select! {
            () = container.signal(context, deadline) => {}
            () = container.pre_stop.finish().then(|()| pending::<()>()) => {}
        }
        stopped.send_modify(|stopped| stopped[at] = true);
    });
    join_all(stops).await;
    // The worker has dropped this job by then, unless the runtime still lists the container as running.
    context.pods.wake(
        containers.first().and_then(|container| container.reference.uid.as_deref()).unwrap_or_default(),
    );
    sleep(STOP_AGAIN.saturating_sub(began.elapsed())).await;
}

impl PreStop {
    fn new(context: Arc<Context>, target: Target, reference: ObjectReference, message: String) -> PreStop {
        let work = async move {
            context.recorder.normal(&reference, "Killing", message);
            let hook = target.container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref());
            let Some(hook) = hook else { return };
            if let Err(error) = action::hook(&context, &target, hook).await {
                // Its command and output may hold secrets.
                tracing::debug!(
                    container = target.id,
                    runtime_failed = matches!(error, action::HookError::Runtime(_)),
                    "preStop hook failed"
                );
                context.recorder.warning(&reference, "FailedPreStopHook", "PreStopHook failed");
            }
        };
        PreStop(Arc::new(Mutex::new(Some(Box::pin(work)))))
    }

    /// Runs it to its end. If this call is dropped, the next goes on with it.
    async fn finish(&self) {
        let mut left = self.0.lock().await;
        if let Some(work) = left.as_mut() {
            work.await;
        }
        *left = None;
    }
}

impl Stopping {
    async fn signal(&self, context: &Context, deadline: Instant) {
        let mut backoff = RETRY;
        loop {
            let left = deadline.saturating_duration_since(Instant::now()).as_secs_f64().round() as i64;
            let call = context.cri.stop_container(&self.target.id, left.max(MIN_GRACE));
            let Err(error) = self.target.pacer.run(call).await else {
                return;
            };
            if !error.is_disconnected() {
                context.recorder.warning(
                    &self.reference,
                    "FailedKillPod",
                    format!("error killing container: {error}"),
                );
            }
            sleep(backoff.delay()).await;
        }
    }
}
