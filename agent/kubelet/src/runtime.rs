//! The container runtime's health, and its events as wake-ups of the pods' workers.
//!
//! Upstream: `pkg/kubelet/runtime.go` and `pkg/kubelet/pleg`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use skiff_cri::{Cri, labels, pb};
use skiff_health::{Area, Check};
use skiff_kube::Backoff;
use tokio::time::{Instant, sleep};

use crate::context::Context;
use crate::state::RuntimeState;

/// The node stays Ready while the runtime is away for less than this, as it is when it restarts.
const TOLERATED_OUTAGE: Duration = Duration::from_secs(30);
/// How often a runtime that is not ready is asked.
const UNREADY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// Events may be lost around a new subscription, so lists follow it closely and then grow rare.
const RELIST: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(60));
/// How often a runtime without events is listed.
const RELIST_WITHOUT_EVENTS: Duration = Duration::from_secs(1);

/// Waits until the runtime answers; gives its name, cgroup driver and state.
pub(crate) async fn wait_until_up(cri: &Cri) -> (String, Option<pb::CgroupDriver>, RuntimeState) {
    let (mut backoff, mut reported) = (UNREADY, false);
    loop {
        match tokio::try_join!(cri.version(), cri.cgroup_driver(), RuntimeState::read(cri)) {
            Ok((version, driver, state)) => return (version.runtime_name, driver, state),
            Err(error) if !std::mem::replace(&mut reported, true) => {
                tracing::warn!(%error, "waiting for the container runtime; no pod runs until it answers");
            }
            Err(_) => {}
        }
        sleep(backoff.delay()).await;
    }
}

/// Keeps `Context::runtime` current.
pub(crate) async fn monitor(context: Arc<Context>) {
    let (mut backoff, mut answered) = (UNREADY, Instant::now());
    let check = Check::new(Area::Node);
    loop {
        let old = context.runtime.borrow().clone();
        let read = RuntimeState::read(&context.cri).await;
        check
            .set(read.as_ref().err().map(|error| format!("the container runtime does not respond: {error}")));
        let healthy =
            read.as_ref().is_ok_and(|state| state.problem.is_none() && state.network_problem.is_none());
        let new = match read {
            Ok(state) => {
                answered = Instant::now();
                state
            }
            Err(_) if answered.elapsed() < TOLERATED_OUTAGE => RuntimeState::clone(&old),
            Err(_) => RuntimeState {
                problem: Some("container runtime is down".to_owned()),
                ..RuntimeState::clone(&old)
            },
        };
        if new != *old {
            context.runtime.send_replace(Arc::new(new));
            context.node_changed.notify_one();
            context.pods.all().iter().for_each(|handle| handle.wake());
        }
        if healthy {
            backoff.reset();
        }
        sleep(if healthy { context.config.node_status_update_frequency } else { backoff.delay() }).await;
    }
}

/// Wakes the worker of a pod whenever one of its sandboxes or containers changes.
pub(crate) async fn follow_events(context: Arc<Context>) {
    let (mut lister, mut retry) = (Lister::default(), UNREADY);
    loop {
        let relisting = async {
            let mut backoff = RELIST;
            loop {
                sleep(backoff.delay()).await;
                if lister.relist(&context).await.is_err() {
                    backoff.reset();
                }
            }
        };
        let ended = tokio::select! {
            ended = dispatch_events(&context) => ended,
            never = relisting => never,
        };
        match ended {
            Err(error) if error.is_unimplemented() => {
                // Until it breaks: it may return as a version that has events.
                while lister.relist(&context).await.is_ok() {
                    sleep(RELIST_WITHOUT_EVENTS).await;
                }
            }
            Err(error) => tracing::debug!(%error, "the runtime's event stream broke"),
            Ok(()) => {}
        }
        sleep(retry.delay()).await;
        let _ = lister.relist(&context).await;
    }
}

async fn dispatch_events(context: &Context) -> skiff_cri::Result<()> {
    let mut events = context.cri.events().await?;
    while let Some(event) = events.next().await? {
        // Workers create containers themselves, and need not be told.
        if event.container_event_type() == pb::ContainerEventType::ContainerCreatedEvent {
            continue;
        }
        if let Some(metadata) = event.pod_sandbox_status.and_then(|sandbox| sandbox.metadata) {
            context.pods.wake(&metadata.uid);
        }
    }
    Ok(())
}

/// Finds by comparing lists what no event has reported.
#[derive(Default)]
struct Lister {
    /// The state of each sandbox and container, by the UID of its pod.
    pods: HashMap<String, BTreeMap<String, i32>>,
    last_relist: Option<Instant>,
}

impl Lister {
    async fn relist(&mut self, context: &Context) -> skiff_cri::Result<()> {
        if let Some(last) = self.last_relist.replace(Instant::now()) {
            context.metrics.relist_interval.observe(last.elapsed().as_secs_f64());
        }
        let _timer = context.metrics.relist_duration.start_timer();
        let (sandboxes, containers) =
            tokio::try_join!(context.cri.sandboxes(None), context.cri.containers(None))?;
        let sandboxes = sandboxes.into_iter().map(|sandbox| (sandbox.labels, sandbox.id, sandbox.state));
        let containers =
            containers.into_iter().map(|container| (container.labels, container.id, container.state));
        let mut pods: HashMap<_, BTreeMap<_, _>> = HashMap::new();
        for (mut labels, id, state) in sandboxes.chain(containers) {
            if let Some(uid) = labels.remove(labels::POD_UID) {
                pods.entry(uid).or_default().insert(id, state);
            }
        }
        for uid in pods.keys().chain(self.pods.keys()) {
            if pods.get(uid) != self.pods.get(uid) {
                context.pods.wake(uid);
            }
        }
        self.pods = pods;
        Ok(())
    }
}
