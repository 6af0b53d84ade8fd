//! Creates and deletes pods for their controller, with its events.
//!
//! Upstream: `controller.RealPodControl` and `slowStartBatch`.

use std::collections::HashSet;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use serde::Deserialize;
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::{ObjectReference, Pod, PodTemplateSpec};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::ownership::controller_ref;
use skiff_kube::{Error, Lister, Object};

use super::allowance::Allowance;
use super::pod::PodSummary;

/// Pods that one reconcile creates or deletes.
pub(crate) const BURST_REPLICAS: usize = 500;
/// Requests in flight for one owner, and the JSON of their pods.
const MAX_BATCH: usize = 64;
const MAX_BATCH_BYTES: usize = 512 << 10;

/// How many pods of this size are written at a time.
pub(crate) fn max_batch(pod_bytes: usize) -> usize {
    (MAX_BATCH_BYTES / pod_bytes.max(1)).clamp(1, MAX_BATCH)
}

/// Whether a write was certainly not carried out, and would be refused again: by a policy or a webhook, say.
pub(crate) fn is_refusal(error: &Error) -> bool {
    !error.is_transient() && !error.is_conflict() && !error.is_not_found()
}

/// Pods in the batches that they are deleted in.
pub(crate) fn batches<'a, 'b>(pods: &'a [&'b PodSummary]) -> std::slice::Chunks<'a, &'b PodSummary> {
    pods.chunks(max_batch(pods.iter().map(|pod| pod.cached.json().len()).max().unwrap_or(0)))
}

/// Runs the requests `0..count`: one at first, and one more at a time for each success, up to `limit`. After more
/// than `tolerated` failures none starts, and those in flight are awaited.
async fn slow_start<F>(
    count: usize,
    limit: usize,
    tolerated: usize,
    request: impl Fn(usize) -> F,
) -> Result<(), Error>
where
    F: Future<Output = Result<(), Error>>,
{
    let (mut running, mut started, mut failed, mut window) = (FuturesUnordered::new(), 0, 0, 1);
    let mut result: Result<(), Error> = Ok(());
    loop {
        while failed <= tolerated && started < count && running.len() < window {
            running.push(request(started));
            started += 1;
        }
        let Some(ended) = running.next().await else { return result };
        match ended {
            Ok(()) => window = limit.min(window + 1),
            Err(_) => failed += 1,
        }
        result = result.and(ended);
    }
}

/// A pod from a template, controlled by `owner`, with the `generateName` of its name and a dash.
pub(crate) fn pod_from_template(template: &PodTemplateSpec, owner: &impl Object) -> Pod {
    let ObjectMeta { labels, annotations, finalizers, .. } = template.metadata.clone().unwrap_or_default();
    let metadata = ObjectMeta {
        generate_name: Some(format!("{}-", owner.name())),
        namespace: owner.meta().namespace.clone(),
        owner_references: Some(vec![controller_ref(owner)]),
        labels,
        annotations,
        finalizers,
        ..ObjectMeta::default()
    };
    Pod { metadata, spec: template.spec.clone(), status: None }
}

/// The pods of one owner.
pub(crate) struct PodControl<'a> {
    context: &'a ReconcileContext,
    pods: &'a Lister<Pod>,
    owner: ObjectReference,
    tolerated_failures: usize,
}

impl<'a> PodControl<'a> {
    pub(crate) fn new(context: &'a ReconcileContext, pods: &'a Lister<Pod>, owner: &impl Object) -> Self {
        PodControl { context, pods, owner: owner.versioned_reference(), tolerated_failures: 0 }
    }

    /// Goes on creating after so many failures: where pods differ, one refusal says little about the next.
    pub(crate) fn tolerating(self, failures: usize) -> Self {
        PodControl { tolerated_failures: failures, ..self }
    }

    /// Creates the pods `0..count` with [`slow_start`].
    pub(crate) async fn create(
        &self,
        count: usize,
        pod: &(dyn Fn(usize) -> Pod + Sync),
    ) -> Result<(), Error> {
        if count == 0 {
            return Ok(());
        }
        let allowance = &Allowance::new(self.pods, self.namespace());
        let limit = max_batch(pod(0).encode().len());
        let create = move |index: usize| self.create_one(pod(index).encode(), allowance);
        let result = slow_start(count, limit, self.tolerated_failures, create).await;
        match result {
            // The owner goes with its namespace.
            Err(error) if !error.is_namespace_terminating() => {
                self.context.recorder().warning(
                    &self.owner,
                    "FailedCreate",
                    format!("Error creating: {error}"),
                );
                Err(error)
            }
            _ => Ok(()),
        }
    }

    fn namespace(&self) -> &str {
        self.owner.namespace.as_deref().unwrap_or_default()
    }

    async fn create_one(&self, body: Vec<u8>, allowance: &Allowance<'_, Pod>) -> Result<(), Error> {
        #[derive(Deserialize)]
        struct Created {
            metadata: Metadata,
        }
        #[derive(Deserialize)]
        struct Metadata {
            name: String,
        }
        allowance.take(body.len())?;
        let request = self.pods.resource().create(self.namespace(), body);
        let created: Created = serde_json::from_slice(&self.context.write(self.pods, request).await?)?;
        self.context.recorder().normal(
            &self.owner,
            "SuccessfulCreate",
            format!("Created pod: {}", created.metadata.name),
        );
        Ok(())
    }

    /// Deletes the first [`BURST_REPLICAS`] pods; their events requeue the owner for the rest.
    pub(crate) async fn delete(&self, pods: &[&PodSummary]) -> Result<(), Error> {
        self.delete_noting(pods, &mut HashSet::new()).await
    }

    /// The same; adds the UID of each pod whose deletion [is refused](is_refusal).
    pub(crate) async fn delete_noting<'p>(
        &self,
        pods: &[&'p PodSummary],
        refused: &mut HashSet<&'p str>,
    ) -> Result<(), Error> {
        let mut result = Ok(());
        for batch in batches(&pods[..pods.len().min(BURST_REPLICAS)]) {
            let results = join_all(batch.iter().map(|pod| self.delete_one(pod))).await;
            for (&pod, deleted) in batch.iter().zip(results) {
                if deleted.as_ref().is_err_and(is_refusal) {
                    refused.insert(pod.uid());
                }
                result = result.and(deleted);
            }
        }
        result
    }

    async fn delete_one(&self, pod: &PodSummary) -> Result<(), Error> {
        let deleted = self.context.delete(self.pods, &pod.key(), &delete_options(pod.uid())).await;
        let recorder = self.context.recorder();
        match &deleted {
            Ok(()) => {
                recorder.normal(&self.owner, "SuccessfulDelete", format!("Deleted pod: {}", pod.name()))
            }
            Err(error) => recorder.warning(&self.owner, "FailedDelete", format!("Error deleting: {error}")),
        }
        deleted
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_start_grows_to_its_limit_and_abandons_no_request() {
        for (quota, attempts, most) in [(0, 1, 1), (1, 3, 2), (20, 28, 8), (100, 100, 8)] {
            let counters = [0_usize; 3].map(Cell::new);
            let [started, ended, peak] = &counters;
            let request = move |index: usize| async move {
                started.set(started.get() + 1);
                peak.set(peak.get().max(started.get() - ended.get()));
                // They end in the order in which they start.
                tokio::time::sleep(Duration::from_secs(1 + index as u64)).await;
                ended.set(ended.get() + 1);
                if index < quota { Ok(()) } else { Err(Error::bad_request("over the quota")) }
            };
            assert_eq!(slow_start(100, 8, 0, request).await.is_ok(), quota == 100);
            assert_eq!([started.get(), ended.get(), peak.get()], [attempts, attempts, most]);
        }
    }
}
