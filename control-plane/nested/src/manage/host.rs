//! The host cluster, and waiting for a cluster in it. Upstream: `cli/cmds/root.go`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use skiff_kube::{Api, Client, Object, ObjectKey, Patch, Request, Resource, conditions};

use super::Error;
use crate::api::{Cluster, Phase, READY};
use crate::names::KEEP_DATA;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A host cluster that serves `k3k.io`.
pub struct Host {
    /// Its client.
    pub client: Arc<dyn Client>,
    /// The name or IP of its API server.
    pub(super) address: String,
}

impl Host {
    /// Checks that the API server at `address`, a name or an IP, has the CRDs.
    pub async fn connect(client: Arc<dyn Client>, address: String) -> Result<Host, Error> {
        match client.send(Request::get(format!("/apis/{}", Cluster::API_VERSION))).await {
            Err(error) if error.is_not_found() => return Err(Error::NotInstalled),
            served => drop(served?),
        }
        Ok(Host { client, address })
    }

    /// The objects of a kind in a namespace, or with `""` in all.
    pub fn api<K: Object>(&self, namespace: &str) -> Api<K> {
        Api::namespaced(&self.client, namespace)
    }

    /// A cluster that must exist.
    pub async fn cluster(&self, key: &ObjectKey) -> Result<Cluster, Error> {
        self.api(&key.namespace).get_optional(&key.name).await?.ok_or_else(|| Error::NoCluster(key.clone()))
    }

    /// Waits until the newest spec is ready, and reports each step.
    pub async fn wait_until_ready(
        &self,
        key: &ObjectKey,
        timeout: Duration,
        on_step: impl Fn(&str),
    ) -> Result<Cluster, Error> {
        let (start, mut step) = (Instant::now(), "waiting for the controller".to_owned());
        loop {
            let cluster = match self.cluster(key).await {
                Err(Error::Api(error)) if error.is_transient() => Cluster::default(),
                cluster => cluster?,
            };
            let status = cluster.status.clone().unwrap_or_default();
            let ready = conditions::find(&status.conditions, READY);
            if let Some(ready) =
                ready.filter(|ready| ready.observed_generation == cluster.metadata.generation)
            {
                match status.phase {
                    Phase::Ready => return Ok(cluster),
                    Phase::Failed | Phase::Pending | Phase::Terminating => {
                        return Err(Error::Refused(key.clone(), ready.message.clone()));
                    }
                    _ if ready.message == step => {}
                    _ => {
                        step.clone_from(&ready.message);
                        on_step(&step);
                    }
                }
            }
            if start.elapsed() > timeout {
                return Err(Error::TimedOut(step));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Marks a cluster so that its claims outlast its deletion.
    pub async fn keep_data(&self, cluster: &Cluster) -> Result<(), Error> {
        let patch = json!({"metadata": {"uid": cluster.uid(), "annotations": {KEEP_DATA: "true"}}});
        self.api::<Cluster>(cluster.namespace()).patch(cluster.name(), &Patch::Merge(patch)).await?;
        Ok(())
    }

    /// Waits until a deleted cluster no longer exists.
    pub async fn wait_until_gone(&self, cluster: &Cluster, timeout: Duration) -> Result<(), Error> {
        let (start, api) = (Instant::now(), self.api::<Cluster>(cluster.namespace()));
        while api.get_optional(cluster.name()).await?.is_some_and(|found| found.uid() == cluster.uid()) {
            if start.elapsed() > timeout {
                return Err(Error::TimedOut(format!("{} is still being deleted", cluster.key())));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
