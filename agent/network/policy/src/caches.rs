//! The informers, and the wait until they have what was written before a given moment.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skiff_kube::api::networking::v1::NetworkPolicy;
use skiff_kube::core::Namespace;
use skiff_kube::informer::{Change, Informer};
use skiff_kube::{Api, Client, Error, List, Object, Selector};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::pod::{PodInfo, stripped, version};

/// An informer may never show an object of a list, if that is deleted at once. Then another list is taken.
const RELIST: Duration = Duration::from_millis(500);

/// Pods and namespaces of the whole cluster, which are watched only while it has a NetworkPolicy.
pub(crate) struct Peers {
    pub(crate) pods: Informer<PodInfo>,
    pub(crate) namespaces: Informer<Namespace>,
}

impl Peers {
    pub(crate) async fn wait_for_sync(&self, limit: Duration) -> Result<(), Error> {
        self.pods.wait_for_sync(limit).await?;
        self.namespaces.wait_for_sync(limit).await
    }
}

pub(crate) struct Caches {
    client: Arc<dyn Client>,
    /// Marked whenever rules may have to change.
    pub(crate) changed: watch::Sender<()>,
    pub(crate) policies: Informer<NetworkPolicy>,
    peers: Mutex<Option<Arc<Peers>>>,
    /// The moment that the namespaces are known to have reached. Pods that start together share a list.
    namespaces_as_of: tokio::sync::Mutex<Option<Instant>>,
}

fn informer<K: Object>(client: &Arc<dyn Client>, changed: &watch::Sender<()>) -> Informer<K> {
    let changed = changed.clone();
    let strip = |object: &mut K| *object.metadata_mut() = stripped(object.meta());
    Informer::with_transform(Api::all(client), Selector::default(), strip, move |_| changed.send_replace(()))
}

impl Caches {
    pub(crate) fn start(client: Arc<dyn Client>) -> Caches {
        let changed = watch::Sender::new(());
        let policies = informer(&client, &changed);
        Caches { client, changed, policies, peers: Mutex::default(), namespaces_as_of: Default::default() }
    }

    /// Starts them, unless they run.
    pub(crate) fn peers(&self) -> Arc<Peers> {
        let start = || Peers { pods: self.watch_pods(), namespaces: informer(&self.client, &self.changed) };
        self.peers.lock().get_or_insert_with(|| Arc::new(start())).clone()
    }

    pub(crate) fn stop_peers(&self) {
        *self.peers.lock() = None;
    }

    fn watch_pods(&self) -> Informer<PodInfo> {
        let fields = "status.phase!=Succeeded,status.phase!=Failed".to_owned();
        let (changed, mut seen) = (self.changed.clone(), HashMap::<_, Arc<PodInfo>>::new());
        Informer::start(Api::all(&self.client), Selector { fields, ..Selector::default() }, move |change| {
            // Most updates of a pod are of a status that no policy reads.
            let matters = match change {
                Change::<PodInfo>::Applied(pod) => {
                    seen.insert(pod.key(), pod.clone()).is_none_or(|old| !old.is_like(pod))
                }
                Change::Deleted(pod) => seen.remove(&pod.key()).is_some(),
                Change::Synced => true,
            };
            if matters {
                changed.send_replace(());
            }
        })
    }

    /// Waits until the policies of a namespace are at least as new as this call.
    pub(crate) async fn catch_up_policies(&self, namespace: &str) -> Result<(), Error> {
        self.catch_up(&self.policies, namespace).await
    }

    /// Likewise for the namespaces.
    pub(crate) async fn catch_up_namespaces(&self, peers: &Peers) -> Result<(), Error> {
        let asked = Instant::now();
        let mut as_of = self.namespaces_as_of.lock().await;
        if as_of.is_none_or(|as_of| as_of <= asked) {
            let began = Instant::now();
            self.catch_up(&peers.namespaces, "").await?;
            *as_of = Some(began);
        }
        Ok(())
    }

    async fn catch_up<K: Object>(&self, informer: &Informer<K>, namespace: &str) -> Result<(), Error> {
        loop {
            let list = Api::<K>::namespaced(&self.client, namespace).list(&Selector::default()).await?;
            let mut changed = self.changed.subscribe();
            let caught_up = async {
                while informer.wait_for_sync(Duration::ZERO).await.is_err()
                    || !has_seen(informer, namespace, &list)
                {
                    let _ = changed.changed().await;
                }
            };
            if timeout(RELIST, caught_up).await.is_ok() {
                return Ok(());
            }
        }
    }
}

/// Whether an informer has each object of a list, or a later state of it, and none that was gone by then.
fn has_seen<K: Object>(informer: &Informer<K>, namespace: &str, list: &List<K>) -> bool {
    let mut missing: HashMap<&str, _> =
        list.items.iter().map(|item| (item.name(), version(item.meta()))).collect();
    let listed_at = list.resource_version.parse().ok();
    let is_current = |cached: &Arc<K>| match missing.remove(cached.name()) {
        Some(listed) => version(cached.meta()) >= listed,
        None => version(cached.meta()) > listed_at,
    };
    informer.list().iter().filter(|cached| cached.namespace() == namespace).all(is_current)
        && missing.is_empty()
}
