//! Deletes what a run has created.
//!
//! Deleting the namespace would be enough, since it owns the nodes. But that takes its controller and the garbage
//! collector a while, in which the nodes would turn NotReady; so pods and nodes are deleted here, while heartbeats go on.

use serde::Deserialize;

use super::Error;
use super::api::Api;
use super::objects::{Metadata, Object};
use super::run::Run;

#[derive(Deserialize)]
struct PodList {
    metadata: Metadata,
    items: Vec<Object>,
}

impl Run<'_> {
    /// Tries every part, and returns the first error. The namespace may still be terminating afterwards.
    pub(super) async fn clean_up(&self) -> Result<(), Error> {
        // The run's connections may be what failed.
        let (api, scope) = (&self.connect(self.options.size.clients).await?, &self.scope);
        // First, so that the ReplicaSet cannot replace its pods.
        let namespace = api.delete(&scope.path()).await.map(drop);
        let pods = self.delete_pods(api).await;
        let nodes = self.each(self.options.size.nodes, |node| async move {
            api.delete(&scope.node_path(node)).await?;
            api.delete(&scope.lease_path(node)).await
        });
        namespace.and(pods).and(nodes.await.map(drop))
    }

    async fn delete_pods(&self, api: &Api) -> Result<(), Error> {
        let mut names = Vec::new();
        let mut token = String::new();
        loop {
            let page: PodList =
                api.read(&format!("{}?limit=500&continue={token}", self.scope.pods())).await?;
            names.extend(page.items.into_iter().map(|pod| pod.metadata.name));
            token = page.metadata.r#continue.bytes().map(|byte| format!("%{byte:02X}")).collect();
            if token.is_empty() {
                break;
            }
        }
        let names = &names;
        self.each(names.len(), |pod| async move { api.delete(&self.scope.pod_path(&names[pod])).await })
            .await
            .map(drop)
    }
}
