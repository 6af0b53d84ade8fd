//! Pods that wait for storage: in the queue for their PVCs, or in PreBind, assumed on their node, for their volumes.
//! Both only wait for events, and hold up no other pod.
//!
//! Upstream: `bindingCycle` in `schedule_one.go`, and the volume plugins' `EventsToRegister`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use skiff_kube::Error;
use skiff_kube::recovery::recover;
use tokio::time::Instant;

use super::{Outcome, Scheduler};
use crate::framework::PodInfo;
use crate::plugins::volumebinding::{BindError, ClaimError, PodVolumeClaims, PodVolumes};
use crate::queue::QueuedPod;
use crate::storage::{Events, StorageCache};

/// How long PreBind waits for a pod's volumes. Upstream: `bindTimeoutSeconds`.
const BIND_TIMEOUT: Duration = Duration::from_secs(600);

/// A pod in PreBind.
pub(super) struct PreBind {
    pub(super) queued: QueuedPod,
    node: String,
    volumes: PodVolumes,
    /// The resourceVersions of its writes, once they have returned.
    written: Option<Vec<i64>>,
    /// Distinguishes it from an earlier PreBind of the same pod.
    attempt: u64,
    deadline: Instant,
}

/// Both maps are by the UID of the pod.
#[derive(Default)]
pub(super) struct WaitingPods {
    /// The unschedulable pods that PreFilter has rejected, with the reason in their status.
    pub(super) rejected: HashMap<String, (Arc<PodInfo>, ClaimError)>,
    prebinds: HashMap<String, PreBind>,
    attempts: u64,
    /// No PreBind times out earlier.
    pub(super) deadline: Option<Instant>,
}

impl Scheduler {
    pub(super) fn on_storage_events(&mut self, events: Events<StorageCache>) {
        if events(&mut self.cache.storage) {
            let Scheduler { waiting, cache, queue, .. } = self;
            queue.requeue(|pod| !pod.claims.is_empty() && !waiting.rejected.contains_key(&pod.uid));
            // No back-off: a PVC often comes just after its pod.
            waiting.rejected.retain(|uid, (pod, error)| {
                let is_unchanged = PodVolumeClaims::new(pod, &cache.storage).err().as_ref() == Some(error);
                if !is_unchanged {
                    queue.skip_backoff(uid);
                }
                is_unchanged
            });
        }
        self.check_prebinds();
    }

    pub(super) fn start_prebind(&mut self, queued: QueuedPod, node: String, volumes: PodVolumes) {
        self.waiting.attempts += 1;
        let (uid, attempt) = (queued.pod.uid.clone(), self.waiting.attempts);
        let deadline = Instant::now() + BIND_TIMEOUT;
        self.waiting.deadline.get_or_insert(deadline);
        volumes.assume(&mut self.cache.storage, &node);
        let write = recover(self.volume_writer.write(&volumes, &self.cache.storage, &node));
        let prebind = PreBind { queued, node, volumes, written: None, attempt, deadline };
        self.waiting.prebinds.insert(uid.clone(), prebind);
        self.writes.push(write.map(move |result| Outcome::VolumesWritten { uid, attempt, result }).boxed());
    }

    pub(super) fn on_volumes_written(&mut self, uid: &str, attempt: u64, result: Result<Vec<i64>, Error>) {
        let prebind = self.waiting.prebinds.get_mut(uid);
        let Some(prebind) = prebind.filter(|prebind| prebind.attempt == attempt) else { return };
        let result = match result {
            Ok(written) => {
                prebind.written = Some(written);
                self.prebind_result(&self.waiting.prebinds[uid], Instant::now())
            }
            Err(error) => Some(Err(error.into())),
        };
        if let Some(result) = result {
            self.finish_prebind(uid, result);
        }
    }

    /// Binds the pods whose volumes are bound, and requeues those whose PreBind has failed.
    pub(super) fn check_prebinds(&mut self) {
        let now = Instant::now();
        let prebinds = self.waiting.prebinds.iter();
        let finished: Vec<_> = prebinds
            .filter_map(|(uid, prebind)| {
                self.prebind_result(prebind, now).map(|result| (uid.clone(), result))
            })
            .collect();
        finished.into_iter().for_each(|(uid, result)| self.finish_prebind(&uid, result));
        self.waiting.deadline = self.waiting.prebinds.values().map(|prebind| prebind.deadline).min();
    }

    /// `None` while it has to wait.
    fn prebind_result(&self, prebind: &PreBind, now: Instant) -> Option<Result<(), BindError>> {
        let node = self.cache.node(&prebind.node).filter(|node| node.node.is_some());
        let is_bound = match (node, &prebind.written) {
            (None, _) => Err(BindError::NodeDeleted(prebind.node.clone())),
            (Some(node), Some(written)) => prebind.volumes.check(&self.cache.storage, node, written),
            (Some(_), None) => Ok(false),
        };
        match is_bound {
            Ok(false) => (prebind.deadline <= now).then_some(Err(BindError::Timeout)),
            result => Some(result.map(drop)),
        }
    }

    fn finish_prebind(&mut self, uid: &str, result: Result<(), BindError>) {
        let Some(PreBind { queued, node, .. }) = self.stop_waiting(uid) else { return };
        let Err(error) = result else { return self.bind(queued, node) };
        self.fail(queued, format!("running PreBind plugin \"VolumeBinding\": {error}"));
    }

    /// Forgets that a pod waits for storage; returns its PreBind, whose assumptions are reverted.
    pub(super) fn stop_waiting(&mut self, uid: &str) -> Option<PreBind> {
        self.waiting.rejected.remove(uid);
        let prebind = self.waiting.prebinds.remove(uid)?;
        prebind.volumes.revert(&mut self.cache.storage);
        Some(prebind)
    }
}
