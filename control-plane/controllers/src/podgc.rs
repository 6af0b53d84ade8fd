//! Pods that nobody ends: those of nodes that are gone, and the oldest of very many that are
//! over.

use std::collections::HashMap;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::Value;
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::engine::DeleteOptions;
use skiff_apiserver::error::Result;
use skiff_apiserver::storage::Stored;
use tokio::time::Instant;

use crate::conditions;
use crate::controller::{Controller, sides};
use crate::key::Key;
use crate::lister::Lister;
use crate::pod::Pod;
use crate::work::{Work, exactly};

/// A node must be gone for so long: it may only be made anew.
const PATIENCE: Duration = Duration::from_secs(40);
/// The default of `--terminated-pod-gc-threshold`.
pub(crate) const TERMINATED_POD_GC_THRESHOLD: usize = 12_500;

/// Looks for such pods.
pub(crate) struct Leftovers {
    pods: Lister,
    nodes: Lister,
    gone: Mutex<HashMap<String, Instant>>,
    /// Terminated pods that are kept; 0 for all.
    threshold: usize,
}

impl Leftovers {
    pub(crate) fn new(client: &Client, threshold: usize) -> Result<Leftovers> {
        Ok(Leftovers {
            pods: Lister::new(client, "", "pods")?,
            nodes: Lister::new(client, "", "nodes")?,
            gone: Mutex::default(),
            threshold,
        })
    }

    fn is_over(&self, pod: &Stored) -> bool {
        matches!(self.pods.field(pod, "status.phase"), "Succeeded" | "Failed")
    }

    async fn end(&self, work: &Work, pod: &Pod) -> Result<()> {
        let at_once = DeleteOptions { grace: Some(0), ..exactly(pod.uid()) };
        work.delete(&self.pods, &pod.key(), at_once).await
    }

    /// Deletes the oldest pods that are over, where there are too many.
    async fn thin_out(&self, work: &Work) -> Result<()> {
        let mut over = self.pods.known();
        over.retain(|pod| self.is_over(pod) && !pod.is_deleting());
        if self.threshold == 0 || over.len() <= self.threshold {
            return Ok(());
        }
        let mut over = Pod::all(&over)?;
        over.sort_by_key(Pod::created);
        for pod in &over[..over.len() - self.threshold] {
            self.end(work, pod).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Controller for Leftovers {
    fn name(&self) -> &'static str {
        "pod-garbage-collector"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.pods, &self.nodes]
    }

    /// The nodes that are gone; one without a name stands for pods that are over.
    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        if kind == self.nodes.kind() {
            return sides(change).take(1).map(|node| Key::new("", node.name())).collect();
        }
        let Some(pod) = &change.after else { return Vec::new() };
        let node = self.pods.field(pod, "spec.nodeName");
        let lost =
            (!node.is_empty() && self.nodes.get(&Key::new("", node)).is_none()).then(|| Key::new("", node));
        let ended = self.is_over(pod) && !change.before.as_ref().is_some_and(|before| self.is_over(before));
        lost.into_iter().chain(ended.then(|| Key::new("", ""))).collect()
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        if key.name.is_empty() {
            return self.thin_out(work).await.map(|()| None);
        }
        if self.nodes.get(key).is_some() {
            self.gone.lock().remove(&key.name);
            return Ok(None);
        }
        let gone = self.gone.lock().entry(key.name.clone()).or_insert_with(Instant::now).elapsed();
        if gone < PATIENCE {
            return Ok(Some(PATIENCE - gone));
        }
        match work.client.get(&self.nodes.target(key)).await {
            Err(error) if error.code() == 404 => {}
            found => return found.map(|_| None),
        }
        for stored in self.pods.known() {
            if self.pods.field(&stored, "spec.nodeName") != key.name {
                continue;
            }
            let (pod, object) = (Pod::read(&stored)?, stored.value()?);
            if !pod.is_over() {
                let mut status: Value = object["status"].clone();
                status["phase"] = "Failed".into();
                let message = "PodGC: node no longer exists";
                conditions::set(&mut status, "DisruptionTarget", "True", "DeletionByPodGC", message);
                work.report(&self.pods, &pod.key(), &object, status).await?;
            }
            self.end(work, &pod).await?;
        }
        self.gone.lock().remove(&key.name);
        Ok(None)
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context
        .spawn_legacy(Leftovers::new(&context.legacy.client, context.options.terminated_pod_gc_threshold)?);
    Ok(())
}
