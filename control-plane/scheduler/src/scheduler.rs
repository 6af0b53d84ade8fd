//! The scheduler's loop: event handlers maintain the cache and the queue, and pods are scheduled one at a time.
//!
//! Upstream: `scheduler.go`, `eventhandlers.go` and `schedule_one.go` in `pkg/scheduler`.

use std::convert::Infallible;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use skiff_kube::api::policy::v1::PodDisruptionBudget;
use skiff_kube::core::{Namespace, Node, Pod};
use skiff_kube::events::Recorder;
use skiff_kube::recovery::{recover, recover_sync};
use skiff_kube::{Error, Lister, Loopback, ObjectKey, WatchEvent};
use tokio::time::Instant;

use crate::algorithm::{FitError, schedule_pod};
use crate::bind::PodWriter;
use crate::cache::Cache;
use crate::framework::PodInfo;
use crate::metrics;
use crate::nominator::{Nomination, Nominator};
use crate::preemption::{self, PreemptionCandidate};
use crate::queue::{QueuedPod, SchedulingQueue};

/// With so many writes in flight, no further pod is scheduled.
const MAX_WRITES: usize = 64;

/// A pod's binding or preemption has failed.
struct Failure {
    queued: QueuedPod,
    retry: bool,
}

struct Scheduler {
    pods: Lister<Pod>,
    budgets: Lister<PodDisruptionBudget>,
    namespaces: Lister<Namespace>,
    writer: PodWriter,
    cache: Cache,
    queue: SchedulingQueue,
    nominator: Nominator,
    next_start_node: usize,
    writes: FuturesUnordered<BoxFuture<'static, Option<Failure>>>,
}

/// Schedules pods until a watch fails.
pub(crate) async fn list_and_watch(
    client: &Arc<dyn Loopback>,
    recorder: &Recorder,
) -> Result<Infallible, Error> {
    let (nodes, pods) = (Lister::<Node>::new(client)?, Lister::<Pod>::new(client)?);
    let mut scheduler = Scheduler {
        pods: pods.clone(),
        budgets: Lister::new(client)?,
        namespaces: Lister::new(client)?,
        writer: PodWriter { client: client.clone(), recorder: recorder.clone(), pods: pods.clone() },
        cache: Cache::default(),
        queue: SchedulingQueue::default(),
        nominator: Nominator::default(),
        next_start_node: 0,
        writes: FuturesUnordered::new(),
    };
    scheduler.budgets.wait_for_sync().await?;
    scheduler.namespaces.wait_for_sync().await?;
    let (listed, revision) = nodes.snapshot().await?;
    let mut node_events = nodes.events_after(revision);
    listed.into_iter().for_each(|node| scheduler.on_node_event(&WatchEvent::added(node, revision)));
    let (listed, revision) = pods.snapshot().await?;
    let mut pod_events = pods.events_after(revision);
    listed.into_iter().for_each(|pod| scheduler.on_pod_event(&WatchEvent::added(pod, revision)));
    loop {
        let now = Instant::now();
        scheduler.queue.flush(now);
        if scheduler.writes.len() < MAX_WRITES
            && let Some(queued) = scheduler.queue.pop()
            && let Err(error) = recover_sync(|| {
                scheduler.schedule_one(queued.clone());
                Ok::<_, Error>(())
            })
        {
            tracing::error!(pod = %queued.pod.key, %error, "failed to schedule pod");
            scheduler.on_failure(Failure { queued, retry: true });
        }
        scheduler.queue.update_metrics();
        let has_work = scheduler.writes.len() < MAX_WRITES && scheduler.queue.has_active();
        let deadline = scheduler.queue.next_deadline();
        tokio::select! {
            Some(events) = pod_events.next() => events?.iter().for_each(|event| scheduler.on_pod_event(event)),
            Some(events) = node_events.next() => events?.iter().for_each(|event| scheduler.on_node_event(event)),
            Some(failure) = scheduler.writes.next(), if !scheduler.writes.is_empty() => {
                if let Some(failure) = failure {
                    scheduler.on_failure(failure);
                }
            }
            () = tokio::task::yield_now(), if has_work => {}
            () = tokio::time::sleep_until(deadline.unwrap_or(now)), if deadline.is_some() && !has_work => {}
        }
    }
}

impl Scheduler {
    fn on_node_event(&mut self, event: &WatchEvent<Node>) {
        match (&event.old, &event.new) {
            (_, Some(node)) => match recover_sync(|| self.cache.update_node(node)) {
                Ok(true) => self.queue.requeue(|_| true),
                Ok(false) => {}
                Err(error) => {
                    tracing::error!(node = node.name(), %error, "failed to handle node event; dropped")
                }
            },
            (Some(node), None) => {
                self.cache.remove_node(node.name());
                // A pod that was nominated to it must preempt on another node.
                self.queue.requeue(|pod| {
                    self.nominator.get(&pod.uid).is_some_and(|nomination| nomination.node == node.name())
                });
            }
            (None, None) => {}
        }
    }

    /// A pod that cannot be decoded must not stop all others.
    fn on_pod_event(&mut self, event: &WatchEvent<Pod>) {
        if let Err(error) = recover_sync(|| self.update_pod(event)) {
            tracing::error!(pod = ?event.objects().last(), %error, "failed to handle pod event; dropped");
        }
    }

    fn update_pod(&mut self, event: &WatchEvent<Pod>) -> Result<(), Error> {
        let Some(cached) = &event.new else {
            if let Some(old) = &event.old {
                self.forget_pod(&old.uid()?);
            }
            return Ok(());
        };
        let pod = Arc::new(PodInfo::new(cached)?);
        let is_bound = !pod.node_name.is_empty();
        if self.pods.is_terminal(cached) || !is_bound && (!pod.uses_default_scheduler || cached.is_deleting())
        {
            self.forget_pod(&pod.uid);
        } else if is_bound {
            self.queue.remove(&pod.uid);
            self.nominator.remove(&pod.uid);
            self.cache.add_pod(pod.clone(), &pod.node_name);
            // It may satisfy the affinity of others.
            self.queue.requeue(|other| !other.terms.affinity.is_empty());
        } else if pod.is_gated {
            self.queue.remove(&pod.uid);
            let (writer, cached) = (self.writer.clone(), cached.clone());
            self.spawn_report(async move { writer.report_gated(&cached).await });
        } else if !self.cache.has_pod(&pod.uid) && (!self.queue.contains(&pod.uid) || is_pod_updated(event)) {
            self.queue.add(pod);
        }
        Ok(())
    }

    /// Releases all that a pod holds, which may make room for others.
    fn forget_pod(&mut self, uid: &str) {
        self.queue.remove(uid);
        let was_nominated = self.nominator.remove(uid);
        if self.cache.remove_pod(uid) || was_nominated {
            self.queue.requeue(|_| true);
        }
    }

    fn on_failure(&mut self, Failure { queued, retry }: Failure) {
        let pod = queued.pod.clone();
        let current = self.pods.get(&pod.key).filter(|current| current.uid().is_ok_and(|uid| uid == pod.uid));
        // It may be bound after all: by a binding that only seemed to fail, or by another client.
        if current.as_ref().is_some_and(|current| !self.pods.node_name(current).is_empty()) {
            return;
        }
        self.forget_pod(&pod.uid);
        if retry && current.is_some() {
            self.queue.add_unschedulable(queued, false, Instant::now());
            self.queue.requeue(|other| other.uid == pod.uid);
        }
    }

    fn schedule_one(&mut self, queued: QueuedPod) {
        let began = Instant::now();
        let namespaces = |name: &str| self.namespaces.get(&ObjectKey::new("", name));
        let result =
            schedule_pod(&queued.pod, &self.cache, &self.nominator, &namespaces, &mut self.next_start_node);
        metrics::attempted(result.is_ok(), began.elapsed());
        match result {
            Ok(node) => self.assume_and_bind(queued, node),
            Err(error) => self.handle_unschedulable(queued, &error),
        }
    }

    fn assume_and_bind(&mut self, queued: QueuedPod, node: String) {
        self.cache.add_pod(queued.pod.clone(), &node);
        let writer = self.writer.clone();
        let bind = async move {
            let error = recover(writer.bind(&queued.pod, &node)).await.err()?;
            tracing::debug!(pod = %queued.pod.key, %error, "failed to bind pod");
            Some(Failure { queued, retry: !(error.is_not_found() || error.is_conflict()) })
        };
        self.writes.push(bind.boxed());
    }

    /// Preempts for a pod if that helps, and reports why it is unschedulable.
    fn handle_unschedulable(&mut self, queued: QueuedPod, error: &FitError) {
        let pod = queued.pod.clone();
        let Some(cached) = self.pods.get(&pod.key) else { return };
        let mut candidate = None;
        if !self.awaits_victims(&pod, &error.resolvable) {
            if self.nominator.remove(&pod.uid) {
                self.queue.requeue(|_| true);
            }
            let violates_pdb = |victim: &PodInfo| preemption::violates_pdb(&self.budgets, victim);
            candidate = preemption::find_candidate(
                &pod,
                &self.cache,
                &self.nominator,
                &error.resolvable,
                &violates_pdb,
            );
        }
        let message = error.message(candidate.is_some());
        if let Some(candidate) = candidate {
            self.nominate_and_preempt(queued.clone(), candidate);
        }
        let node = self.nominator.get(&pod.uid).map(|nomination| nomination.node.clone());
        self.queue.add_unschedulable(queued, node.is_some(), Instant::now());
        let writer = self.writer.clone();
        self.spawn_report(async move { writer.report_unschedulable(&pod, &cached, &message, node).await });
    }

    /// Whether a nominated pod only waits for its victims to terminate. Upstream: `PodEligibleToPreemptOthers`.
    fn awaits_victims(&self, pod: &PodInfo, resolvable: &[String]) -> bool {
        self.nominator.get(&pod.uid).is_some_and(|Nomination { node, victims, .. }| {
            resolvable.contains(node) && victims.iter().any(|victim| self.cache.has_pod(victim))
        })
    }

    fn nominate_and_preempt(&mut self, queued: QueuedPod, candidate: PreemptionCandidate) {
        let victims = candidate.victims.iter().map(|victim| victim.uid.clone()).collect();
        self.nominator.add(Nomination { pod: queued.pod.clone(), node: candidate.node.clone(), victims });
        let writer = self.writer.clone();
        let preempt = async move {
            let failed = recover(writer.preempt(&queued.pod, &candidate)).await.is_err();
            failed.then_some(Failure { queued, retry: true })
        };
        self.writes.push(preempt.boxed());
    }

    /// Starts a write whose failure, even by a panic, changes nothing.
    fn spawn_report(&mut self, report: impl Future<Output = ()> + Send + 'static) {
        self.writes.push(recover::<_, Error>(report.map(Ok)).map(|_| None).boxed());
    }
}

/// Whether an event has changed a pod's spec, labels or UID, rather than its status or annotations.
fn is_pod_updated(event: &WatchEvent<Pod>) -> bool {
    let (Some(old), Some(new)) = (&event.old, &event.new) else { return true };
    let relevant = |pod: Pod| (pod.spec, pod.metadata.labels, pod.metadata.uid);
    old.decode().map(relevant).ok() != new.decode().map(relevant).ok()
}
