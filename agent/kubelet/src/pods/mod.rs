//! The pods of the node. Upstream: `pkg/kubelet/pod` and `pkg/kubelet/config`.

mod dispatcher;
mod handle;
mod isolation;
mod mirror;
mod orphans;
mod preemption;
mod static_pods;
mod status_manager;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skiff_kube::core::Pod;
use skiff_kube::informer::Informer;
use skiff_kube::workqueue::WorkQueue;
use skiff_kube::{Api, Backoff, Object, ObjectKey, Selector};
use tokio::sync::{Notify, watch};

pub(crate) use handle::{Kill, KillCause, PodHandle, PodState, Running, Stage};
pub(crate) use static_pods::{is_static, remember_static};

use crate::context::Context;

/// Statuses that are written at once.
const STATUS_WRITERS: usize = 4;
const STATUS_RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

/// The pods that have a worker.
pub(crate) struct Pods {
    handles: Mutex<HashMap<String, Arc<PodHandle>>>,
    /// The static pods, once their files have been read.
    from_files: watch::Sender<Option<Vec<Arc<Pod>>>>,
    /// Notified when the dispatcher has to look again: a source has changed, or resources were freed.
    pub(crate) changed: Notify,
    /// The pods whose object in the API server may have to change.
    pub(crate) outdated: WorkQueue<ObjectKey>,
}

impl Pods {
    pub(crate) fn new() -> Pods {
        Pods {
            handles: Mutex::default(),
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
    fn is_in_files(&self, uid: &str) -> bool {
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

/// Follows the sources of pods, runs a worker for each, and writes their status.
pub(crate) async fn run(context: Arc<Context>) {
    let (pods, selector) =
        (context.pods.clone(), Selector::field("spec.nodeName", &context.config.node_name));
    let informer = Informer::start(Api::all(&context.client), selector, move |change| {
        status_manager::observe(&pods, &change);
        pods.changed.notify_one();
    });
    let writers = (0..STATUS_WRITERS).map(|_| Box::pin(status_manager::run(&context, &informer)));
    tokio::join!(
        static_pods::follow(context.clone()),
        Box::pin(dispatcher::run(&context, &informer)),
        futures::future::join_all(writers)
    );
}
