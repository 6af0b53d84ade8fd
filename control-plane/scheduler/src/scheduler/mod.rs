//! The scheduler's loop: event handlers maintain the cache and the queue, and pods are scheduled one at a time.
//!
//! Upstream: `scheduler.go`, `eventhandlers.go` and `schedule_one.go` in `pkg/scheduler`.

mod devices;
mod extenders;
mod postfilter;
mod status;
mod volumes;

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use serde::Deserialize;
use skiff_kube::api::policy::v1::PodDisruptionBudget;
use skiff_kube::core::{Namespace, Node, Pod, PodResourceClaimStatus, Service};
use skiff_kube::events::Recorder;
use skiff_kube::recovery::{recover, recover_sync};
use skiff_kube::{Cached, Error, Lister, Loopback, ObjectKey, WatchEvent};
use tokio::time::Instant;

use self::devices::ClaimsWritten;
use self::volumes::WaitingPods;
use crate::algorithm::{Cycle, FitError, Preemption, feasible_nodes, schedule_pod};
use crate::bind::{PodWriter, Report};
use crate::cache::Cache;
use crate::config::{Config, Plugin, Profile};
use crate::extender::{ExtenderError, Verdicts};
use crate::framework::PodInfo;
use crate::metrics;
use crate::nominator::Nominator;
use crate::plugins::dynamicresources::{ClaimWriter, DeviceError};
use crate::plugins::podtopologyspread;
use crate::plugins::volumebinding::{PodVolumes, VolumeWriter};
use crate::queue::{Obstacle, QueuedPod, SchedulingQueue};
use crate::services::ServiceSelectors;

/// With so many writes in flight, no further pod is scheduled.
const MAX_WRITES: usize = 64;

/// How a write has ended.
enum Outcome {
    Done,
    /// A victim of this pod could not be deleted.
    PreemptionFailed(Arc<PodInfo>),
    /// A failure that is yet to be reported in the pod's status.
    Error(QueuedPod, String),
    Extended(QueuedPod, Result<Verdicts, ExtenderError>),
    ClaimsWritten(ClaimsWritten),
    /// With the pod's node.
    DevicesAttached(QueuedPod, String, Result<(), DeviceError>),
    /// With whether the status was written.
    Reported(Arc<PodInfo>, bool),
    /// The writes of a pod's PreBind have returned.
    VolumesWritten {
        uid: String,
        attempt: u64,
        result: Result<Vec<i64>, Error>,
    },
}

struct Scheduler {
    config: Arc<Config>,
    pods: Lister<Pod>,
    budgets: Lister<PodDisruptionBudget>,
    namespaces: Lister<Namespace>,
    writer: PodWriter,
    volume_writer: VolumeWriter,
    claim_writer: ClaimWriter,
    waiting: WaitingPods,
    cache: Cache,
    queue: SchedulingQueue,
    nominator: Nominator,
    services: ServiceSelectors,
    /// By UID, the pods whose status is being written, with what is to follow.
    reports: HashMap<String, Option<Report>>,
    next_start_node: usize,
    writes: FuturesUnordered<BoxFuture<'static, Outcome>>,
    /// For extenders and devices. They do not count against [`MAX_WRITES`].
    waits: FuturesUnordered<BoxFuture<'static, Outcome>>,
    awaits_extenders: bool,
}

/// Schedules pods until a watch fails.
pub(crate) async fn list_and_watch(
    client: &Arc<dyn Loopback>,
    recorder: &Recorder,
    config: &Arc<Config>,
) -> Result<Infallible, Error> {
    let (nodes, pods) = (Lister::<Node>::new(client)?, Lister::<Pod>::new(client)?);
    let writer = PodWriter { client: client.clone(), recorder: recorder.clone(), pods: pods.clone() };
    let mut scheduler = Scheduler {
        config: config.clone(),
        pods: pods.clone(),
        budgets: Lister::new(client)?,
        namespaces: Lister::new(client)?,
        claim_writer: ClaimWriter { pods: writer.clone(), claims: Lister::new(client)? },
        writer,
        volume_writer: VolumeWriter::new(client, recorder)?,
        waiting: WaitingPods::default(),
        cache: Cache::default(),
        queue: SchedulingQueue::new(config.backoff),
        nominator: Nominator::default(),
        services: ServiceSelectors::default(),
        reports: HashMap::new(),
        next_start_node: 0,
        writes: FuturesUnordered::new(),
        waits: FuturesUnordered::new(),
        awaits_extenders: false,
    };
    scheduler.budgets.wait_for_sync().await?;
    scheduler.namespaces.wait_for_sync().await?;
    let mut storage_events = scheduler.cache.storage.list_and_watch(client).await?;
    let mut device_events = scheduler.cache.devices.list_and_watch(client).await?;
    let services = Lister::<Service>::new(client)?;
    let (listed, revision) = services.snapshot().await?;
    let mut service_events = services.events_after(revision);
    listed.into_iter().for_each(|service| scheduler.services.apply(&WatchEvent::added(service, revision)));
    let (listed, revision) = nodes.snapshot().await?;
    let mut node_events = nodes.events_after(revision);
    listed.into_iter().for_each(|node| scheduler.on_node_event(&WatchEvent::added(node, revision)));
    let (listed, revision) = pods.snapshot().await?;
    let mut pod_events = pods.events_after(revision);
    listed.into_iter().for_each(|pod| scheduler.on_pod_event(&WatchEvent::added(pod, revision)));
    loop {
        let now = Instant::now();
        if scheduler.waiting.deadline.is_some_and(|deadline| deadline <= now) {
            scheduler.check_prebinds();
        }
        scheduler.queue.flush(now);
        if scheduler.can_schedule()
            && let Some(queued) = scheduler.queue.pop()
            && let Err(error) = recover_sync(|| {
                scheduler.schedule_one(queued.clone(), None);
                Ok::<_, Error>(())
            })
        {
            tracing::error!(pod = %queued.pod.key, %error, "failed to schedule pod");
            scheduler.on_failure(queued);
        }
        scheduler.queue.update_metrics();
        let has_work = scheduler.can_schedule() && scheduler.queue.has_active();
        let deadline = scheduler.queue.next_deadline().into_iter().chain(scheduler.waiting.deadline).min();
        tokio::select! {
            Some(events) = pod_events.next() => events?.iter().for_each(|event| scheduler.on_pod_event(event)),
            Some(events) = node_events.next() => events?.iter().for_each(|event| scheduler.on_node_event(event)),
            Some(events) = service_events.next() => events?.iter().for_each(|event| scheduler.services.apply(event)),
            Some(events) = storage_events.next() => scheduler.on_storage_events(events?),
            Some(events) = device_events.next() => scheduler.on_device_events(events?),
            Some(outcome) = scheduler.waits.next(), if !scheduler.waits.is_empty() => scheduler.on_outcome(outcome),
            Some(outcome) = scheduler.writes.next(), if !scheduler.writes.is_empty() => scheduler.on_outcome(outcome),
            () = tokio::task::yield_now(), if has_work => {}
            () = tokio::time::sleep_until(deadline.unwrap_or(now)), if deadline.is_some() && !has_work => {}
        }
    }
}

impl Scheduler {
    fn can_schedule(&self) -> bool {
        self.writes.len() < MAX_WRITES && !self.awaits_extenders
    }

    fn pod_info(&self, cached: &Cached<Pod>) -> Result<PodInfo, Error> {
        let mut pod = PodInfo::new(cached)?;
        if pod.node_name.is_empty() && pod.controller.is_none() {
            pod.service_selector = self.services.of(&pod);
        }
        let profile = self.config.profiles.get(pod.scheduler_name());
        if let Some(defaults) = profile.and_then(|profile| profile.default_constraints.as_ref()) {
            podtopologyspread::apply_defaults(&mut pod, defaults);
        }
        Ok(pod)
    }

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
                // A pod that was nominated to it must preempt on another node, and topology domains have changed.
                self.queue.requeue(|_| true);
                self.check_prebinds();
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
        let pod = Arc::new(self.pod_info(cached)?);
        let has_profile = self.config.profiles.contains_key(pod.scheduler_name());
        let is_bound = !pod.node_name.is_empty();
        if self.pods.is_terminal(cached) || !is_bound && (!has_profile || cached.is_deleting()) {
            self.forget_pod(&pod.uid);
        } else if is_bound {
            self.queue.remove(&pod.uid);
            self.stop_waiting(&pod.uid);
            self.cache.devices.unreserve(&pod.uid);
            self.end_nomination(&pod.uid, Some(&pod.node_name));
            let before = self.cache.pod(&pod.uid).map(|(old, _)| old);
            // Other labels or requests may make room for any pod.
            let is_changed = before.is_some_and(|old| {
                (&old.labels, &old.requests, old.is_terminating)
                    != (&pod.labels, &pod.requests, pod.is_terminating)
            });
            let is_new = before.is_none_or(|old| old.node_name.is_empty());
            self.cache.add_pod(pod.clone(), &pod.node_name);
            if is_changed {
                self.queue.requeue_for_room();
            } else if is_new {
                let namespaces = |name: &str| self.namespaces.get(&ObjectKey::new("", name));
                self.queue.requeue(|other| {
                    (!other.terms.affinity.is_empty() && other.terms.has_affinity_to(&pod, &namespaces))
                        || other.spread_constraints.iter().any(|constraint| constraint.counts(other, &pod))
                });
            }
        } else if pod.is_gated || pod.awaits_generated_claim() {
            self.queue.remove(&pod.uid);
        } else if !self.cache.has_pod(&pod.uid) {
            let (is_updated, has_other_nomination) = match &event.old {
                Some(old) => changes(old, cached)?,
                None => (true, pod.nominated_node.is_some()),
            };
            if has_other_nomination {
                self.adopt_nomination(&pod)?;
            }
            if is_updated || !self.queue.contains(&pod.uid) {
                if let Some(nomination) = self.nominator.get_mut(&pod.uid) {
                    nomination.pod = pod.clone();
                    self.queue.requeue_for_room();
                }
                self.queue.add(pod);
            }
        }
        Ok(())
    }

    /// Ends the nomination of a pod that goes to `node`. If that is another node, there is room for others.
    fn end_nomination(&mut self, uid: &str, node: Option<&str>) {
        let is_elsewhere =
            self.nominator.get(uid).is_some_and(|nomination| Some(nomination.node.as_str()) != node);
        self.nominator.remove(uid);
        if is_elsewhere {
            self.queue.requeue_for_room();
        }
    }

    /// Releases all that a pod holds, which may make room for others.
    fn forget_pod(&mut self, uid: &str) {
        self.queue.remove(uid);
        self.stop_waiting(uid);
        self.cache.devices.unreserve(uid);
        let was_nominated = self.nominator.remove(uid);
        if self.cache.remove_pod(uid) || was_nominated {
            self.queue.requeue_for_room();
        }
    }

    fn on_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Done => {}
            Outcome::Error(queued, message) => self.fail(queued, message),
            Outcome::Extended(queued, result) => self.on_extended(queued, result),
            Outcome::ClaimsWritten(written) => self.on_claims_written(written),
            Outcome::DevicesAttached(queued, node, result) => self.on_devices_attached(queued, node, result),
            Outcome::PreemptionFailed(pod) => self.on_preemption_failed(&pod),
            Outcome::Reported(pod, is_written) => self.on_reported(&pod, is_written),
            Outcome::VolumesWritten { uid, attempt, result } => {
                self.on_volumes_written(&uid, attempt, result)
            }
        }
    }

    fn on_failure(&mut self, mut queued: QueuedPod) {
        let pod = queued.pod.clone();
        let current = self.pods.get(&pod.key).filter(|current| current.uid().is_ok_and(|uid| uid == pod.uid));
        // It may be bound after all: by a binding that only seemed to fail, or by another client.
        if current.as_ref().is_some_and(|current| !self.pods.node_name(current).is_empty()) {
            return;
        }
        self.forget_pod(&pod.uid);
        if let Some(current) = self.writer.pending(&pod) {
            // Its updates were ignored while it was assumed.
            queued.pod = recover_sync(|| self.pod_info(&current)).map_or(queued.pod, Arc::new);
            self.queue.add_unschedulable(queued, Obstacle::Error, Instant::now());
            self.queue.retry(&pod.uid);
        }
    }

    /// Reports an error in a pod's status, and retries the pod.
    fn fail(&mut self, queued: QueuedPod, message: String) {
        let pod = queued.pod.clone();
        self.on_failure(queued);
        self.report_failure(pod, "SchedulerError", message);
    }

    /// `verdicts` is `None` until the extenders have been called.
    fn schedule_one(&mut self, queued: QueuedPod, verdicts: Option<&Verdicts>) {
        let (config, pod) = (self.config.clone(), queued.pod.clone());
        let Some(profile) = config.profiles.get(pod.scheduler_name()) else { return };
        if let Some(limit) = queued.pod.exceeded {
            return self.reject(queued, limit.to_string());
        }
        let began = Instant::now();
        self.waiting.rejected.remove(&queued.pod.uid);
        let namespaces = |name: &str| self.namespaces.get(&ObjectKey::new("", name));
        let mut cycle = Cycle::new(&pod, &self.cache, &self.nominator, &namespaces, profile);
        cycle.verdicts = verdicts;
        let result =
            if verdicts.is_none() && config.extenders.iter().any(|extender| extender.is_interested(&pod)) {
                match feasible_nodes(&cycle, &mut self.next_start_node) {
                    Ok(nodes) => {
                        let nodes = nodes.iter().filter_map(|node| node.node.clone()).collect();
                        drop(cycle);
                        return self.call_extenders(queued, nodes);
                    }
                    Err(error) => Err(error),
                }
            } else {
                schedule_pod(&cycle, &mut self.next_start_node)
            };
        metrics::attempted_by(pod.scheduler_name(), result.is_ok(), began.elapsed());
        match result {
            Ok(node) => {
                let (volumes, plans) = (cycle.pod_volumes(&node), cycle.claim_plans(&node));
                drop(cycle);
                if !volumes.is_empty() || !plans.is_empty() {
                    // PreBind may take minutes, in which an autoscaler must not remove the node.
                    self.report_nomination(pod.clone(), Some(node.clone()));
                }
                self.cache.devices.reserve(&pod.uid, plans);
                self.assume_and_bind(queued, node, volumes);
            }
            Err(error) => {
                let claim = cycle.claim_to_deallocate();
                drop(cycle);
                let preempts = claim.is_none() && profile.post_filters(Plugin::DefaultPreemption);
                self.handle_unschedulable(queued, &error, preempts.then_some(profile));
                // No event says that an extender has changed its mind, or that a deallocation has failed.
                if verdicts.is_some() || claim.is_some() {
                    self.queue.retry(&pod.uid);
                }
                if let Some(claim) = claim {
                    self.deallocate(pod, claim);
                }
            }
        }
    }

    fn assume_and_bind(&mut self, queued: QueuedPod, node: String, volumes: PodVolumes) {
        self.end_nomination(&queued.pod.uid, Some(&node));
        self.cache.add_pod(queued.pod.clone(), &node);
        match volumes.is_empty() {
            true => self.bind(queued, node),
            false => self.start_prebind(queued, node, volumes),
        }
    }

    fn bind(&mut self, queued: QueuedPod, node: String) {
        if let Some(plans) = self.cache.devices.start_writing(&queued.pod.uid) {
            return self.write_claims(queued, node, plans);
        }
        let (writer, config) = (self.writer.clone(), self.config.clone());
        let bind = async move {
            let binder = config
                .extenders
                .iter()
                .find(|extender| !extender.spec.bind_verb.is_empty() && extender.is_interested(&queued.pod));
            let result = match binder {
                Some(extender) => match extender.bind(&queued.pod, &node).await {
                    Ok(()) => Ok(()),
                    Err(_) if extender.spec.ignorable => recover(writer.bind(&queued.pod, &node)).await,
                    Err(error) => return Outcome::Error(queued, error.to_string()),
                },
                None => recover(writer.bind(&queued.pod, &node)).await,
            };
            let Err(error) = result else {
                writer.report_scheduled(&queued.pod, &node);
                queued.record_bound();
                return Outcome::Done;
            };
            tracing::debug!(pod = %queued.pod.key, %error, "failed to bind pod");
            Outcome::Error(queued, format!("running Bind plugin \"DefaultBinder\": {error}"))
        };
        self.writes.push(bind.boxed());
    }

    /// Reports why a pod is unschedulable. With a profile, it preempts if that helps.
    fn handle_unschedulable(&mut self, queued: QueuedPod, error: &FitError, profile: Option<&Profile>) {
        let pod = queued.pod.clone();
        // Its event is yet to come, and no victim must go for it.
        if self.writer.pending(&pod).is_none() {
            return;
        }
        let preemption = match profile {
            None => Preemption::Skipped,
            Some(_) if !pod.may_preempt => Preemption::Never,
            Some(_) if self.awaits_victims(&pod, &error.resolvable) => Preemption::AwaitsVictims,
            Some(profile) => {
                let preemption = self.preempt(&pod, &error.resolvable, profile);
                metrics::preempted(
                    self.nominator.get(&pod.uid).map_or(0, |nomination| nomination.victims.len()),
                );
                preemption
            }
        };
        let competes = !error.resolvable.is_empty()
            || !pod.terms.affinity.is_empty()
            || !pod.claims.is_empty()
            || pod.may_need_devices();
        let obstacle = match preemption {
            Preemption::Nominated | Preemption::AwaitsVictims => Obstacle::Victims,
            _ if competes => Obstacle::Pods,
            _ => Obstacle::Nodes,
        };
        self.queue.add_unschedulable(queued, obstacle, Instant::now());
        if let Some(error) = error.claim_error.clone() {
            self.waiting.rejected.insert(pod.uid.clone(), (pod.clone(), *error));
        }
        self.report_failure(pod, "Unschedulable", error.message(preemption));
    }

    /// Reports that a pod is beyond a limit. No event makes the queue retry it.
    fn reject(&mut self, queued: QueuedPod, message: String) {
        self.end_nomination(&queued.pod.uid, None);
        // With the reason Unschedulable, an autoscaler would add nodes for it.
        self.report_failure(queued.pod.clone(), "SchedulerError", message);
        self.queue.add_unschedulable(queued, Obstacle::Error, Instant::now());
    }
}

/// Whether a pod's spec, labels, UID or generated claims have changed; and whether its nominated node has.
fn changes(old: &Cached<Pod>, new: &Cached<Pod>) -> Result<(bool, bool), Error> {
    #[derive(Deserialize, PartialEq)]
    struct Partial {
        metadata: Metadata,
        #[serde(default)]
        status: Status,
    }
    #[derive(Default, Deserialize, PartialEq)]
    #[serde(rename_all = "camelCase")]
    struct Status {
        nominated_node_name: Option<String>,
        resource_claim_statuses: Option<Vec<PodResourceClaimStatus>>,
    }
    #[derive(Deserialize, PartialEq)]
    struct Metadata {
        uid: Option<String>,
        generation: Option<i64>,
        labels: Option<BTreeMap<String, String>>,
    }
    let (mut old, mut new) = (old.project::<Partial>()?, new.project::<Partial>()?);
    let has_other_nomination = old.status.nominated_node_name.take() != new.status.nominated_node_name.take();
    Ok((old != new, has_other_nomination))
}
