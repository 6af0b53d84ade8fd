//! The pods of the node, by UID. Upstream: `pkg/kubelet/pod`.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use skiff_kube::core::Pod;
use skiff_kube::workqueue::WorkQueue;
use skiff_kube::{Backoff, Object, ObjectKey};
use tokio::sync::{Notify, watch};

use super::PodHandle;

const STATUS_RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// The pods that have a worker.
pub(crate) struct Pods {
    pub(crate) handles: Mutex<HashMap<String, Arc<PodHandle>>>,
    /// Whether the first list of the node's pods has been dispatched to its end.
    pub(crate) is_complete: AtomicBool,
    /// The static pods, once their files have been read.
    pub(crate) from_files: watch::Sender<Option<Vec<Arc<Pod>>>>,
    /// Notified when the dispatcher has to look again: a source has changed, or resources were freed.
    pub(crate) changed: Notify,
    /// The pods whose object in the API server may have to change.
    pub(crate) outdated: WorkQueue<ObjectKey>,
}

impl Pods {
    pub(crate) fn new() -> Pods {
        Pods {
            handles: Mutex::default(),
            is_complete: false.into(),
            from_files: watch::Sender::new(None),
            changed: Notify::new(),
            outdated: WorkQueue::new(STATUS_RETRY),
        }
    }

    pub(crate) fn all(&self) -> Vec<Arc<PodHandle>> {
        self.handles.lock().values().cloned().collect()
    }

    /// Those that hold resources of the node.
    pub(crate) fn active(&self) -> Vec<Arc<PodHandle>> {
        let mut handles = self.all();
        handles.retain(|handle| handle.state().is_active());
        handles
    }

    pub(crate) fn get(&self, uid: &str) -> Option<Arc<PodHandle>> {
        self.handles.lock().get(uid).cloned()
    }

    /// The pod that has a name now.
    pub(crate) fn named(&self, key: &ObjectKey) -> Option<Arc<PodHandle>> {
        self.handles.lock().values().find(|handle| handle.key == *key && !handle.state().removed).cloned()
    }

    /// Whether the files have a pod, or may have since they were not read yet.
    pub(crate) fn is_in_files(&self, uid: &str) -> bool {
        self.from_files.borrow().as_ref().is_none_or(|pods| pods.iter().any(|pod| pod.uid() == uid))
    }

    /// Tokens and deadlines go by the wall clock.
    pub(crate) async fn wake_after_clock_jumps(self: Arc<Self>) {
        let mut clock = skiff_kube::clock::JumpDetector::default();
        loop {
            clock.jumped().await;
            self.all().iter().for_each(|handle| handle.wake());
        }
    }

    pub(crate) fn wake(&self, uid: &str) {
        if let Some(handle) = self.get(uid) {
            handle.wake();
        }
    }
}
