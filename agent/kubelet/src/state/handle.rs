//! What a pod's worker shares with the rest of the kubelet. Upstream: `podSyncStatus` in `pod_workers.go`.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use skiff_kube::core::{Pod, PodStatus};
use skiff_kube::{Object, ObjectKey};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::pacer::Pacer;

/// One pod, by its UID.
pub(crate) struct PodHandle {
    pub(crate) uid: String,
    pub(crate) key: ObjectKey,
    /// Wakes the worker.
    pub(crate) notify: Arc<Notify>,
    pub(crate) pacer: Pacer,
    state: Mutex<PodState>,
}

#[derive(Clone)]
pub(crate) struct PodState {
    /// The pod as its source has it.
    pub(crate) source: Arc<Pod>,
    /// The pod to run: the same, but with the resources that are allocated to it.
    pub(crate) pod: Arc<Pod>,
    /// Why the resources of the source are not allocated.
    pub(crate) resize_pending: Option<ResizePending>,
    /// Its source no longer has it.
    pub(crate) removed: bool,
    /// The kubelet ends it.
    pub(crate) kill: Option<Kill>,
    /// Its dead containers and their logs are to be removed, since the disk is full. The worker clears it.
    pub(crate) reclaim: bool,

    /// The newest status; before the worker has one, what the API server had. `None` where that is final.
    pub(crate) status: Option<Arc<PodStatus>>,
    /// When a status was last written to the API server.
    pub(crate) status_written: Option<Instant>,
    /// Whether the worker has set the status.
    pub(crate) observed: bool,
    pub(crate) stage: Stage,
    pub(crate) running: Vec<Running>,
}

/// Why a resize waits: the condition PodResizePending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResizePending {
    /// `Deferred` or `Infeasible`.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

/// How far a pod has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// Containers run, or may.
    Running,
    /// None runs or ever will; its phase is terminal.
    Stopped,
    /// Its volumes and cgroup are gone too.
    Released,
}

/// A running container.
#[derive(Clone, Debug)]
pub(crate) struct Running {
    pub(crate) id: String,
    pub(crate) log: PathBuf,
}

/// The kubelet's decision that a pod has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kill {
    pub(crate) cause: KillCause,
    pub(crate) reason: String,
    pub(crate) message: String,
    /// Seconds, where the pod does not get all of its own.
    pub(crate) grace: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KillCause {
    /// Admission refused it; it never ran.
    Rejected,
    /// It ran for longer than `activeDeadlineSeconds`.
    Deadline,
    /// The node ran low.
    NodePressure,
    /// It used more local storage than it may.
    StorageLimit,
    /// The host shuts down.
    NodeShutdown,
    /// A critical pod needs its resources.
    Preempted,
}

impl Kill {
    pub(crate) fn is_hastened_by(&self, grace: Option<i64>) -> bool {
        grace.is_some_and(|grace| self.grace.is_none_or(|own| grace < own))
    }
}

impl KillCause {
    /// Whether the pod gets the condition `DisruptionTarget`.
    pub(crate) fn is_disruption(self) -> bool {
        matches!(self, KillCause::NodePressure | KillCause::NodeShutdown | KillCause::Preempted)
    }
}

impl PodState {
    pub(crate) fn is_active(&self) -> bool {
        let never_runs = self.kill.as_ref().is_some_and(|kill| kill.cause == KillCause::Rejected);
        let has_ended = !self.observed && skiff_kube::pod::is_terminal(&self.source);
        self.stage == Stage::Running && !self.removed && !never_runs && !has_ended
    }
}

impl PodHandle {
    pub(crate) fn new(pod: Arc<Pod>, status: Option<PodStatus>) -> PodHandle {
        let (uid, key) = (pod.uid().to_owned(), pod.key());
        let state = PodState {
            source: pod.clone(),
            pod,
            resize_pending: None,
            removed: false,
            kill: None,
            reclaim: false,
            status: status.map(Arc::new),
            status_written: None,
            observed: false,
            stage: Stage::Running,
            running: Vec::new(),
        };
        PodHandle { uid, key, notify: Arc::default(), pacer: Pacer::default(), state: Mutex::new(state) }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, PodState> {
        self.state.lock()
    }

    pub(crate) fn pod(&self) -> Arc<Pod> {
        self.state().pod.clone()
    }

    pub(crate) fn wake(&self) {
        self.notify.notify_one();
    }

    /// Has the pod fail. If that is decided already, only its grace period can get shorter.
    pub(crate) fn kill(&self, kill: Kill) {
        let (mut state, grace) = (self.state(), kill.grace);
        if state.kill.as_ref().is_none_or(|decided| decided.is_hastened_by(grace)) {
            state.kill.get_or_insert(kill).grace = grace;
            self.wake();
        }
    }

    /// The pod with its newest status; `None` once it is removed.
    pub(crate) fn with_status(&self) -> Option<Arc<Pod>> {
        let PodState { source, status, removed, .. } = self.state().clone();
        if removed {
            return None;
        }
        // Every scrape asks for all pods, so only those are copied whose status the API server lacks.
        let newer =
            status.filter(|status| Some(&super::status::merge(&source, status)) != source.status.as_ref());
        let Some(status) = newer else { return Some(source) };
        let (metadata, spec) = (source.metadata.clone(), source.spec.clone());
        Some(Arc::new(Pod { metadata, spec, status: Some(PodStatus::clone(&status)) }))
    }
}
