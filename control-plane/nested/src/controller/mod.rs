//! The controller on the host. Upstream: k3k's `pkg/controller`.
//!
//! ```text
//! cluster          one reconcile of a Cluster, and its status; `finalizer` deletes one
//! plan, validate   a spec under its policy, and what is refused
//! secrets          token, CAs and kubeconfig
//! services         Services and the Ingress; `network_policy` isolates the cluster's pods
//! servers          the StatefulSet; `membership` decides which server may initialize, join or leave
//! workers          the agents, or the virtual kubelet; `pods` has the templates of all three
//! policy           a VirtualClusterPolicy in its namespaces
//! ```
//!
//! Informers only say when to reconcile; a reconcile decides on what it reads from the API server. All its state
//! is on the host, so it may be killed between any two writes.

mod cluster;
mod finalizer;
mod membership;
mod network_policy;
mod plan;
mod pods;
mod policy;
mod secrets;
mod servers;
mod services;
mod validate;
mod workers;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use ipnet::IpNet;
use parking_lot::Mutex;
use skiff_kube::api::apps::v1::{Deployment, StatefulSet};
use skiff_kube::api::networking::v1::NetworkPolicy;
use skiff_kube::core::{
    ConfigMap, Namespace, Node, PersistentVolumeClaim, Pod, ResourceQuota, Secret, Service,
};
use skiff_kube::events::Recorder;
use skiff_kube::informer::{Change, Informer};
use skiff_kube::{Api, Client, Object, ObjectKey, Selector};

use self::network_policy::NodeNetworks;
pub use self::validate::cluster as validate;
use crate::api::{Cluster, VirtualClusterPolicy};
use crate::names::{CLUSTER_LABEL, COMPONENT_LABEL, POLICY_LABEL};
use crate::reconciler::{self, Queue, Reconciled, synced};

const NAME: &str = "skiff-cluster-controller";
/// Clusters that are reconciled at a time.
const WORKERS: usize = 4;

/// The settings of the controller.
#[derive(Clone, Debug)]
pub struct Options {
    /// The repository of Skiff's image.
    pub image: String,
    /// Its tag for the virtual kubelet, and for a new cluster that names no version.
    pub tag: String,
    /// The pull policy of these pods; empty for the host's default.
    pub pull_policy: String,
    /// Their imagePullSecrets, in each cluster's namespace.
    pub pull_secrets: Vec<String>,
    /// The host's pod CIDRs; by default those of its Nodes.
    pub pod_cidrs: Vec<IpNet>,
    /// The ClusterRole with a virtual kubelet's rights in its namespace.
    pub kubelet_role: String,
    /// The one with its rights in the whole host.
    pub kubelet_reader_role: String,
}

/// What all reconciles share.
struct Host {
    client: Arc<dyn Client>,
    options: Options,
    recorder: Recorder,
    nodes: Arc<Mutex<BTreeMap<String, NodeNetworks>>>,
}

impl Host {
    fn api<K: Object>(&self, namespace: &str) -> Api<K> {
        Api::namespaced(&self.client, namespace)
    }
}

/// The key that stands for every cluster of a namespace, or of all if that is empty.
fn all_in(namespace: &str) -> ObjectKey {
    ObjectKey::new(namespace, "")
}

/// Runs for as long as it is polled. Only one may run.
pub async fn run(client: Arc<dyn Client>, options: Options) -> Infallible {
    let recorder = Recorder::start(client.clone(), NAME, "");
    let host = &Host { client: client.clone(), options, recorder, nodes: Arc::default() };
    let (queue, policy_queue) = (&reconciler::queue(), &reconciler::queue());
    let every = Selector::default;

    let clusters =
        &reconciler::watch(Api::<Cluster>::all(&client), every(), queue, |cluster| [cluster.key()]);
    let nodes = watch_nodes(host, queue);
    let others = queue.clone();
    let namespaces =
        &reconciler::watch(Api::<Namespace>::all(&client), every(), policy_queue, move |namespace| {
            others.add(all_in(namespace.name()));
            [all_in(namespace.name())]
        });
    let others = queue.clone();
    let _policies =
        reconciler::watch(Api::<VirtualClusterPolicy>::all(&client), every(), policy_queue, move |policy| {
            others.add(all_in(""));
            [policy.key()]
        });
    let bound = Selector { labels: POLICY_LABEL.to_owned(), ..every() };
    let _quotas = reconciler::watch(Api::<ResourceQuota>::all(&client), bound, policy_queue, |quota| {
        [all_in(quota.namespace())]
    });
    let _dependents = (
        watch_dependents::<Pod>(host, queue),
        watch_dependents::<StatefulSet>(host, queue),
        watch_dependents::<Deployment>(host, queue),
        watch_dependents::<Service>(host, queue),
        watch_dependents::<Secret>(host, queue),
        watch_dependents::<ConfigMap>(host, queue),
        watch_dependents::<PersistentVolumeClaim>(host, queue),
        watch_dependents::<NetworkPolicy>(host, queue),
    );
    tokio::join!(synced(clusters), synced(&nodes), synced(namespaces));
    tracing::info!(
        image = host.options.image,
        tag = host.options.tag,
        "reconciling Clusters and their policies"
    );

    tokio::select! {
        never = reconciler::work("cluster", queue, WORKERS, |key| Box::pin(dispatch(host, clusters, queue, key))) => never,
        never = reconciler::work("policy", policy_queue, 1, |key| {
            Box::pin(policy::reconcile(host, namespaces, policy_queue, key))
        }) => never,
    }
}

async fn dispatch(host: &Host, clusters: &Informer<Cluster>, queue: &Queue, key: ObjectKey) -> Reconciled {
    if !key.name.is_empty() {
        return cluster::reconcile(host, &key).await;
    }
    let keys = clusters.list().into_iter().map(|cluster| cluster.key());
    keys.filter(|found| key.namespace.is_empty() || found.namespace == key.namespace)
        .for_each(|key| queue.add(key));
    Ok(None)
}

/// Watches the controller's own objects of a kind, and keeps nothing of them but their metadata.
fn watch_dependents<K: Object + Default>(host: &Host, queue: &Queue) -> Informer<K> {
    let labels = format!("{COMPONENT_LABEL} in (server,agent,kubelet)");
    let only_metadata = |object: &mut K| {
        let metadata = std::mem::take(std::mem::take(object).metadata_mut());
        *object.metadata_mut() = metadata;
    };
    reconciler::watch_with(
        host.api(""),
        Selector { labels, ..Selector::default() },
        only_metadata,
        queue,
        |object| object.label(CLUSTER_LABEL).map(|cluster| ObjectKey::new(object.namespace(), cluster)),
    )
}

/// Keeps [`Host::nodes`]; a Node's heartbeats reconcile nothing.
fn watch_nodes(host: &Host, queue: &Queue) -> Informer<Node> {
    let (nodes, queue) = (host.nodes.clone(), queue.clone());
    let without_images = |node: &mut Node| node.status.iter_mut().for_each(|status| status.images = None);
    Informer::with_transform(host.api(""), Selector::default(), without_images, move |change| {
        let has_changed = match change {
            Change::Applied(node) => {
                let networks = NodeNetworks::of(node);
                nodes.lock().insert(node.name().to_owned(), networks.clone()) != Some(networks)
            }
            Change::Deleted(node) => nodes.lock().remove(node.name()).is_some(),
            Change::Synced => false,
        };
        if has_changed {
            queue.add(all_in(""));
        }
    })
}
