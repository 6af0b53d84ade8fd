//! Gives each pod of the sources a worker, after admission, and tells workers of changes.
//!
//! Upstream: `syncLoop` in `pkg/kubelet/kubelet.go`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use skiff_kube::core::{Node, Pod, PodCondition, PodStatus};
use skiff_kube::informer::Informer;
use skiff_kube::pod::is_terminal;
use skiff_kube::{Api, Object};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::{isolation, network, orphans, preemption, static_pods};
use crate::admission::{self, Candidate, Rejection, limits, resize};
use crate::context::Context;
use crate::job::blocking;
use crate::names::is_uid;
use crate::state::{Kill, KillCause, PodHandle, ResizePending, is_static, mirror, owns_condition};
use crate::worker;

/// Static pods wait this long for the API server, which knows whether they were ready before a restart.
const API_WAIT: Duration = Duration::from_secs(5);
/// How often the runtime and the disk are searched for pods that no source has.
const ORPHANS_INTERVAL: Duration = Duration::from_secs(300);
/// After a search that failed.
const RETRY: Duration = Duration::from_secs(5);

struct Dispatcher<'a> {
    context: &'a Arc<Context>,
    informer: &'a Informer<Pod>,
    /// Each gives the UID of its pod when nothing of it is left.
    workers: JoinSet<String>,
    /// The CPU shares of the Burstable cgroup.
    burstable_shares: Option<u64>,
    /// By UID: the pods whose admission or update has panicked. They are skipped until they change.
    panicked: HashMap<String, Arc<Pod>>,
    /// By UID: what this round has decided on the resizes that are asked for.
    resizes: HashMap<String, Result<(), ResizePending>>,
}

pub(super) async fn run(context: &Arc<Context>, informer: &Informer<Pod>) {
    network::restore(context).await;
    let mut from_files = context.pods.from_files.subscribe();
    let _ = from_files.wait_for(Option::is_some).await;
    let _ = informer.wait_for_sync(API_WAIT).await;

    // Mirrors whose file went while the kubelet was away.
    informer.list().iter().for_each(|pod| context.pods.outdated.add(pod.key()));

    let mut dispatcher = Dispatcher {
        context,
        informer,
        workers: JoinSet::new(),
        burstable_shares: None,
        panicked: HashMap::new(),
        resizes: HashMap::new(),
    };
    // Those that the files no longer have end as their own spec says, and before their successors start.
    for pod in static_pods::remembered(&context.config.root_dir).await {
        if !context.pods.is_in_files(pod.uid()) {
            dispatcher.remove(pod);
        }
    }
    let mut search = Instant::now();
    loop {
        // Read before the pods are, or a pod of the first list could be taken for an orphan.
        let synced = informer.has_live_list();
        let static_pods = from_files.borrow().clone().unwrap_or_default();
        let is_listed = synced || informer.wait_for_sync(Duration::ZERO).await.is_ok();
        let desired = dispatcher.reconcile(static_pods).await;
        context.pods.is_complete.fetch_or(is_listed, Ordering::Release);
        if synced && search <= Instant::now() {
            let found = orphans::find(context).await;
            search = Instant::now() + if found.is_ok() { ORPHANS_INTERVAL } else { RETRY };
            for orphan in found.into_iter().flatten() {
                if !desired.contains(orphan.uid()) && context.pods.get(orphan.uid()).is_none() {
                    tracing::info!(pod = %orphan.key(), uid = orphan.uid(), "removing an orphaned pod");
                    dispatcher.remove(Arc::new(orphan));
                }
            }
        }
        tokio::select! {
            () = context.pods.changed.notified() => {}
            Some(Ok(uid)) = dispatcher.workers.join_next() => drop(context.pods.handles.lock().remove(&uid)),
            () = sleep_until(search), if synced => {}
        }
    }
}

impl Dispatcher<'_> {
    /// Gives the UIDs of the pods that the sources have.
    async fn reconcile(&mut self, static_pods: Vec<Arc<Pod>>) -> HashSet<String> {
        let pods = &self.context.pods;
        let mut desired = self.informer.list();
        desired.retain(|pod| mirror::mirrored_uid(pod).is_none() && is_uid(pod.uid()));
        desired.extend(static_pods);
        let uids: HashSet<String> = desired.iter().map(|pod| pod.uid().to_owned()).collect();
        for handle in pods.all() {
            if !uids.contains(&handle.uid) && !std::mem::replace(&mut handle.state().removed, true) {
                pods.outdated.add(handle.key.clone());
                handle.wake();
            }
        }
        // What runs already has its resources; of the others the older is admitted first.
        desired
            .sort_by_key(|pod| (!was_admitted(pod.status.as_ref()), pod.metadata.creation_timestamp.clone()));
        self.panicked.retain(|uid, _| uids.contains(uid));
        let resizes = isolation::catch(async { self.allocate_resizes(&desired) }).await;
        self.resizes = resizes.unwrap_or_default();
        for pod in desired {
            if self.panicked.get(pod.uid()).is_some_and(|known| Arc::ptr_eq(known, &pod)) {
                continue;
            }
            let dispatch = async {
                match pods.get(pod.uid()) {
                    Some(handle) => self.update(&handle, pod.clone()),
                    None => self.add(pod.clone()).await,
                }
            };
            if isolation::catch(dispatch).await.is_none() {
                report_panic(self.context, &pod);
                self.panicked.insert(pod.uid().to_owned(), pod);
            }
        }
        isolation::catch(self.update_qos_cgroups()).await;
        uids
    }

    /// Pods that ran before the kubelet started count too, although they have no worker yet.
    fn allocate_resizes(&self, desired: &[Arc<Pod>]) -> HashMap<String, Result<(), ResizePending>> {
        let holders = desired.iter().filter_map(|pod| {
            let allocated = match self.context.pods.get(pod.uid()) {
                Some(handle) => {
                    let is_active = handle.state().is_active();
                    is_active.then(|| handle.pod())?
                }
                None if was_admitted(pod.status.as_ref()) && !is_terminal(pod) => {
                    let before = limits::check(pod).ok().and_then(|()| resize::allocated_before(pod));
                    before.map_or_else(|| pod.clone(), Arc::new)
                }
                None => return None,
            };
            Some(resize::Holder { allocated, desired: pod.clone() })
        });
        resize::allocate(holders.collect(), |pod, others| self.admit_resize(pod, others))
    }

    fn admit_resize(&self, pod: &Pod, others: &[Arc<Pod>]) -> Result<(), ResizePending> {
        let node = self.context.node.borrow().clone();
        resize::admit(&Candidate::new(self.context, pod, node.as_deref(), others))
    }

    async fn add(&mut self, pod: Arc<Pod>) {
        let context = self.context;
        // The predecessor of a static pod has its ports and files until it has ended.
        if is_static(&pod)
            && context.pods.all().iter().any(|other| other.key == pod.key() && is_static(&other.pod()))
        {
            return;
        }
        let status = match is_static(&pod) {
            true => mirror::of(self.informer, &pod)
                .filter(|mirror| !is_terminal(mirror))
                .and_then(|m| m.status.clone()),
            false => pod.status.clone(),
        };
        let needs_admission =
            !was_admitted(status.as_ref()) && !is_terminal(&pod) && pod.metadata.deletion_timestamp.is_none();
        let handle = PodHandle::new(pod.clone(), status);
        if needs_admission {
            let node = context.node.borrow().clone();
            if node.is_none() && !is_static(&pod) {
                return;
            }
            if let Err(rejection) = self.admit(&pod, node).await {
                let (reason, message) = (rejection.reason(), rejection.to_string());
                tracing::info!(pod = %pod.key(), reason, message, "pod rejected");
                context.recorder.warning(&pod.reference(), &reason, &message);
                let message = format!("Pod was rejected: {message}");
                handle.kill(Kill { cause: KillCause::Rejected, reason, message, grace: None });
            }
        } else if limits::check(&pod).is_ok()
            && let Some(allocated) = resize::allocated_before(&pod)
        {
            handle.state().pod = Arc::new(allocated);
            self.update(&handle, pod);
        }
        self.spawn(handle);
    }

    async fn admit(&self, pod: &Pod, node: Option<Arc<Node>>) -> Result<(), Rejection> {
        let others = self.others(pod.uid());
        let admit = |node: Option<&Node>| admission::admit(&Candidate::new(self.context, pod, node, &others));
        let verdict = admit(node.as_deref());
        // The scheduler may have seen a newer Node than the informer has.
        if matches!(verdict, Err(Rejection::OutOf { .. } | Rejection::Affinity | Rejection::Taint))
            && !is_static(pod)
            && let Ok(node) = Api::<Node>::all(&self.context.client).get(&self.context.config.node_name).await
        {
            return preemption::make_room(self.context, pod, admit(Some(&node)));
        }
        preemption::make_room(self.context, pod, verdict)
    }

    fn others(&self, uid: &str) -> Vec<Arc<Pod>> {
        self.context.pods.active().iter().filter(|other| other.uid != uid).map(|other| other.pod()).collect()
    }

    fn update(&self, handle: &PodHandle, source: Arc<Pod>) {
        let before = handle.state().clone();
        let allocated = Arc::ptr_eq(&before.pod, &before.source);
        if before.removed || (allocated && Arc::ptr_eq(&before.source, &source)) {
            return;
        }
        let mut pending = None;
        if resize::is_requested(&before.pod, &source) {
            let decided = self.resizes.get(&handle.uid).cloned();
            pending = decided.unwrap_or_else(|| self.admit_resize(&source, &self.others(&handle.uid))).err();
            if let Some(pending) = pending.as_ref().filter(|_| pending != before.resize_pending) {
                self.context.recorder.warning(
                    &source.reference(),
                    &format!("Resize{}", pending.reason),
                    &pending.message,
                );
            }
        }
        let pod = match pending {
            Some(_) => Arc::new(resize::with_resources_of(&source, &before.pod)),
            None => source.clone(),
        };
        let changed = pending != before.resize_pending || concerns_worker(&before.pod, &pod);
        let mut state = handle.state();
        (state.source, state.pod, state.resize_pending) = (source, pod, pending);
        if changed {
            handle.wake();
        }
    }

    /// Starts a worker for what is left of a pod that no source has.
    fn remove(&mut self, pod: Arc<Pod>) {
        let handle = PodHandle::new(pod, None);
        handle.state().removed = true;
        self.spawn(handle);
    }

    fn spawn(&mut self, handle: PodHandle) {
        let (context, handle) = (self.context.clone(), Arc::new(handle));
        context.pods.handles.lock().insert(handle.uid.clone(), handle.clone());
        context.pods.outdated.add(handle.key.clone());
        self.workers.spawn(async move {
            preemption::wait_for_victims(&context, &handle).await;
            let panicked = || {
                report_panic(&context, &handle.pod());
                let mut state = handle.state();
                // As an orphan, it is cleaned up without whatever in its spec or status has caused that.
                if state.removed {
                    state.pod = Arc::new(Pod { metadata: state.pod.metadata.clone(), ..Pod::default() });
                    state.status = None;
                }
            };
            isolation::restart_on_panic(|| worker::run(context.clone(), handle.clone()), panicked).await;
            handle.uid.clone()
        });
    }

    async fn update_qos_cgroups(&mut self) {
        let pods: Vec<_> = self.context.pods.active().iter().map(|handle| handle.pod()).collect();
        let shares = crate::spec::resources::burstable_shares(&pods);
        if self.burstable_shares.replace(shares) != Some(shares) {
            let cgroups = self.context.cgroups.clone();
            if let Err(error) = blocking(move || cgroups.set_burstable_shares(shares)).await {
                tracing::warn!(%error, "cannot update the Burstable cgroup");
            }
        }
    }
}

fn report_panic(context: &Context, pod: &Pod) {
    tracing::error!(pod = %pod.key(), "recovered from a panic; other pods are not affected");
    context.recorder.warning(&pod.reference(), isolation::REASON, isolation::MESSAGE);
}

/// Only a kubelet sets the start time, and only once it has admitted the pod.
fn was_admitted(status: Option<&PodStatus>) -> bool {
    status.is_some_and(|status| status.start_time.is_some())
}

/// Whether an update is more than the echo of a status that the worker has written.
fn concerns_worker(old: &Pod, new: &Pod) -> bool {
    fn foreign(pod: &Pod) -> impl Iterator<Item = &PodCondition> {
        let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        conditions.filter(|condition| !owns_condition(&condition.type_))
    }
    let (before, after) = (&old.metadata, &new.metadata);
    old.spec != new.spec
        || before.generation != after.generation
        || before.labels != after.labels
        || before.annotations != after.annotations
        || before.deletion_grace_period_seconds != after.deletion_grace_period_seconds
        || before.deletion_timestamp != after.deletion_timestamp
        || is_terminal(old) != is_terminal(new)
        || !foreign(old).eq(foreign(new))
}
