//! Get and list: joins the cached Nodes and Pods with their kubelets' metrics.
//!
//! Upstream: `pkg/api` of metrics-server.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use skiff_kube::cache::RawObject;
use skiff_kube::core::{Node, NodeCondition, Pod};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Cached, KubeletClient, Lister, Loopback, ObjectKey, conditions};
use skiff_status::{Error, GroupResource, Result};

use crate::GROUP;
use crate::scraper::{Scraper, Wanted};
use crate::storage::Storage;
use crate::types::{Metrics, NodeMetrics, PodMetrics};

/// Whether a list's selectors match a Node or a Pod.
pub type Predicate<'a> = &'a (dyn Fn(&dyn RawObject) -> bool + Sync);

/// The metrics of a cluster, as one server reaches them.
pub struct MetricsServer {
    client: Arc<dyn Loopback>,
    scraper: Scraper,
}

fn not_found(group: &str, resource: &str, name: &str) -> Error {
    Error::not_found(&GroupResource { group, resource, kind: "" }, name)
}

/// Metrics have the name and labels of their object.
fn metadata<K>(object: &Cached<K>) -> Option<ObjectMeta> {
    #[derive(Deserialize)]
    struct Partial {
        metadata: Labelled,
    }
    #[derive(Deserialize)]
    struct Labelled {
        labels: Option<BTreeMap<String, String>>,
    }
    Some(ObjectMeta {
        name: Some(object.name().to_owned()),
        namespace: Some(object.namespace().to_owned()).filter(|namespace| !namespace.is_empty()),
        creation_timestamp: Some(skiff_kube::now()),
        labels: object.project::<Partial>().ok()?.metadata.labels,
        ..ObjectMeta::default()
    })
}

/// Whether a node's kubelet posts its status, ready or not. Nothing is gained by waiting for another.
fn has_kubelet(node: &Cached<Node>) -> bool {
    #[derive(Deserialize)]
    struct Partial {
        status: Status,
    }
    #[derive(Deserialize)]
    struct Status {
        conditions: Option<Vec<NodeCondition>>,
    }
    node.project::<Partial>().is_ok_and(|node| {
        conditions::find(&node.status.conditions, "Ready").is_some_and(|ready| ready.status != "Unknown")
    })
}

fn is_running(pods: &Lister<Pod>, pod: &Cached<Pod>) -> bool {
    let mut fields = pods.resource().selectable_fields.iter().zip(pod.selectable_fields());
    fields.any(|(name, value)| name == "status.phase" && &**value == "Running")
}

impl MetricsServer {
    /// It does nothing until it is called.
    pub fn new(client: Arc<dyn Loopback>, kubelets: Arc<dyn KubeletClient>) -> MetricsServer {
        MetricsServer { client, scraper: Scraper::new(kubelets) }
    }

    async fn lister<K: skiff_kube::Object>(&self) -> Result<Lister<K>> {
        let lister = Lister::new(&self.client)?;
        lister.wait_for_sync().await?;
        Ok(lister)
    }

    /// Refreshes the metrics of these nodes; returns those that have a kubelet.
    async fn refresh<'a>(&self, mut wanted: Wanted<'a>) -> Result<Wanted<'a>> {
        let nodes = self.lister::<Node>().await?;
        let get = |name: &str| nodes.get(&ObjectKey::new("", name));
        self.scraper.retain(|name| get(name).is_some());
        wanted.retain(|name, _| get(name).is_some_and(|node| has_kubelet(&node)));
        self.scraper.refresh(&wanted).await;
        Ok(wanted)
    }

    async fn of_nodes(&self, nodes: &[Cached<Node>]) -> Result<Vec<NodeMetrics>> {
        let scraped = self.refresh(nodes.iter().map(|node| (node.name(), Vec::new())).collect()).await?;
        let metrics = nodes.iter().filter(|node| scraped.contains_key(node.name())).filter_map(|node| {
            let usage = self.scraper.read(node.name(), Storage::node)?;
            Some(NodeMetrics::new(metadata(node)?, &usage))
        });
        Ok(metrics.collect())
    }

    /// Only a pod's own node is believed about it.
    async fn of_pods(&self, lister: &Lister<Pod>, mut pods: Vec<Cached<Pod>>) -> Result<Vec<PodMetrics>> {
        pods.retain(|pod| is_running(lister, pod));
        let mut wanted = Wanted::new();
        for pod in &pods {
            wanted.entry(lister.node_name(pod)).or_default().push(pod.key());
        }
        let scraped = self.refresh(wanted).await?;
        let metrics = pods.iter().filter_map(|pod| {
            let (node, _) = scraped.get_key_value(lister.node_name(pod))?;
            let containers = self.scraper.read(node, |storage| storage.pod(&pod.key()))?;
            PodMetrics::new(metadata(pod)?, containers)
        });
        Ok(metrics.collect())
    }
}

/// The verbs of a kind.
pub trait Read: Metrics + Sized {
    /// The metrics of one object; 404 if it does not exist, or has none.
    fn get(server: &MetricsServer, key: &ObjectKey) -> impl Future<Output = Result<Self>> + Send;

    /// The metrics of the selected objects that have any, by namespace and name. An empty namespace is all.
    fn list(
        server: &MetricsServer,
        namespace: &str,
        selects: Predicate<'_>,
    ) -> impl Future<Output = Result<Vec<Self>>> + Send;
}

impl Read for NodeMetrics {
    async fn get(server: &MetricsServer, key: &ObjectKey) -> Result<Self> {
        let node = server.lister::<Node>().await?.get(key).ok_or_else(|| not_found("", "node", &key.name))?;
        server.of_nodes(&[node]).await?.pop().ok_or_else(|| not_found(GROUP, "nodemetrics", &key.name))
    }

    async fn list(server: &MetricsServer, _: &str, selects: Predicate<'_>) -> Result<Vec<Self>> {
        let mut nodes = server.lister::<Node>().await?.all();
        nodes.retain(|node| selects(&**node));
        server.of_nodes(&nodes).await
    }
}

impl Read for PodMetrics {
    async fn get(server: &MetricsServer, key: &ObjectKey) -> Result<Self> {
        let lister = server.lister::<Pod>().await?;
        let pod = lister.get(key).ok_or_else(|| not_found("", "pods", &key.name))?;
        let metrics = server.of_pods(&lister, vec![pod]).await?.pop();
        metrics.ok_or_else(|| not_found(GROUP, "podmetrics", &key.to_string()))
    }

    async fn list(server: &MetricsServer, namespace: &str, selects: Predicate<'_>) -> Result<Vec<Self>> {
        let lister = server.lister::<Pod>().await?;
        let mut pods = lister.list(namespace);
        pods.retain(|pod| selects(&**pod));
        server.of_pods(&lister, pods).await
    }
}
