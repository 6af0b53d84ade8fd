//! The controller as the node and its kubelet see it.

use std::convert::Infallible;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skiff_kube::core::{ObjectReference, Pod};
use skiff_kube::events::Recorder;
use skiff_kube::{Client, Object};
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

use crate::caches::Caches;
use crate::checkpoint::Checkpoint;
use crate::pod::PodInfo;
use crate::reconciler::Reconciler;
use crate::ruleset::Ruleset;
use crate::sandboxes::Sandboxes;
use crate::spec::Policy;
use crate::table::Table;
use crate::{Error, blocking};

/// How long one attempt to admit a pod waits for the API server, for policies and again for peers.
const CATCH_UP: Duration = Duration::from_secs(5);

/// The settings of a node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The Node, as the subject of events.
    pub node: ObjectReference,
    /// A file of the controller's own, which outlives a reboot.
    pub checkpoint: PathBuf,
    /// The addresses at which the node itself is the cluster's DNS.
    pub local_dns: Vec<IpAddr>,
    /// The bridge of the node's pods, where that is known.
    pub bridge: Option<&'static str>,
}

impl Config {
    /// Those of a node without a bridge or the built-in DNS.
    pub fn new(node: ObjectReference, checkpoint: PathBuf) -> Config {
        Config { node, checkpoint, local_dns: Vec::new(), bridge: None }
    }
}

/// What starts in a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Its very first container.
    Pod,
    /// The first container of a sandbox that replaces another.
    Sandbox,
    /// A container in a sandbox where others have run.
    Container,
}

/// A pod that waits for the next reconciliation.
pub(crate) struct Request {
    pub(crate) pod: Arc<PodInfo>,
    pub(crate) start: Start,
    pub(crate) answer: oneshot::Sender<Result<(), Arc<Error>>>,
}

/// Enforces NetworkPolicies on one node. It writes no rule before [`Controller::restored`].
pub struct Controller {
    pub(crate) config: Config,
    pub(crate) recorder: Recorder,
    pub(crate) caches: Caches,
    pub(crate) sandboxes: Mutex<Sandboxes>,
    pub(crate) requests: Mutex<Vec<Request>>,
    pub(crate) requested: Notify,
}

impl Controller {
    /// Starts watching policies. The client must be allowed to list and watch them, pods and namespaces.
    pub fn new(config: Config, client: Arc<dyn Client>, recorder: Recorder) -> Arc<Controller> {
        let (sandboxes, requests, requested) = Default::default();
        Arc::new(Controller {
            config,
            recorder,
            caches: Caches::start(client),
            sandboxes,
            requests,
            requested,
        })
    }

    /// Keeps the rules current until it is dropped, which leaves them in force.
    pub fn run(self: Arc<Self>) -> std::pin::Pin<Box<dyn Future<Output = Infallible> + Send>> {
        // Boxed, or it would be compiled in the crate that awaits it.
        Box::pin(async move { Reconciler::new(&self).await.run().await })
    }

    /// Whether a policy that the informer has selects a pod.
    pub(crate) fn isolates(&self, pod: &PodInfo) -> bool {
        let policies = self.caches.policies.list();
        policies
            .iter()
            .any(|policy| policy.namespace() == pod.namespace() && Policy::new(policy).selects(pod))
    }

    /// Waits until the informers have the policies and namespace labels that were written before now.
    async fn catch_up(&self, pod: &PodInfo) -> Result<(), skiff_kube::Error> {
        let late = |_| skiff_kube::Error::NotSynced;
        match timeout(CATCH_UP, self.caches.catch_up_policies(pod.namespace())).await {
            Ok(result) => result?,
            Err(elapsed) => {
                return self.caches.policies.wait_for_sync(Duration::ZERO).await.and(Err(late(elapsed)));
            }
        }
        if self.caches.policies.list().is_empty() {
            return Ok(());
        }
        let peers = self.caches.peers();
        let caught_up = async {
            self.caches.catch_up_namespaces(&peers).await?;
            peers.wait_for_sync(CATCH_UP).await
        };
        let result = timeout(CATCH_UP, caught_up).await.map_err(late).flatten();
        result.or_else(|error| if self.isolates(pod) { Err(error) } else { Ok(()) })
    }

    async fn try_admit(&self, pod: &Pod, start: Start) -> Result<(), Arc<Error>> {
        let pod = self.sandboxes.lock().get(pod.uid()).ok_or(Error::NotRestored)?;
        // Static pods, and those that have run, do not depend on a server: the last known policies serve them.
        let needs_server = start == Start::Pod && pod.metadata.resource_version.is_some();
        if start != Start::Container
            && let Err(error) = self.catch_up(&pod).await
            && needs_server
        {
            return Err(Error::Api(error).into());
        }
        let (answer, answered) = oneshot::channel();
        self.requests.lock().push(Request { pod, start, answer });
        self.requested.notify_one();
        answered.await.map_err(|_| Error::Stopped)?
    }

    fn update(&self, change: impl FnOnce(&mut Sandboxes) -> bool) {
        if change(&mut self.sandboxes.lock()) {
            self.caches.changed.send_replace(());
        }
    }

    /// A pod's sandbox has these addresses; if none are given, those of the pod's status.
    pub fn assigned(&self, pod: &Pod, addresses: &[IpAddr]) {
        self.update(|sandboxes| sandboxes.assign(pod, addresses));
    }

    /// Every sandbox of the node has been passed to [`Controller::assigned`].
    pub fn restored(&self) {
        self.update(|sandboxes| !std::mem::replace(&mut sandboxes.restored, true));
    }

    /// The pod with this UID has no sandbox any more.
    pub fn released(&self, uid: &str) {
        self.update(|sandboxes| sandboxes.release(uid));
    }

    /// Ends when the rules of an assigned pod are in force, or with the reason why they are not yet.
    pub async fn admit(
        &self,
        pod: &Pod,
        start: Start,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        Ok(self.try_admit(pod, start).await?)
    }
}

/// Removes what a [`Controller`] has left on this node: its rules and its checkpoint.
pub async fn remove(checkpoint: &Path) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let path = checkpoint.to_owned();
    let programmed = blocking(move || Checkpoint::read(&path)).await.is_some_and(|known| known.programmed);
    Table::new(programmed).sync(&Ruleset::default(), true).await?;
    match tokio::fs::remove_file(checkpoint).await {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}
