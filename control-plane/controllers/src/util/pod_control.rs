//! Creates and deletes pods for their controller, with its events.
//!
//! Upstream: `controller.RealPodControl` and `slowStartBatch`.

use futures::future::join_all;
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
const MAX_BATCH: usize = 32;
const MAX_BATCH_BYTES: usize = 512 << 10;

/// How many pods of this size are written at a time.
pub(crate) fn max_batch(pod_bytes: usize) -> usize {
    (MAX_BATCH_BYTES / pod_bytes.max(1)).clamp(1, MAX_BATCH)
}

/// Pods in the batches that they are deleted in.
pub(crate) fn batches<'a, 'b>(pods: &'a [&'b PodSummary]) -> std::slice::Chunks<'a, &'b PodSummary> {
    pods.chunks(max_batch(pods.iter().map(|pod| pod.cached.json().len()).max().unwrap_or(0)))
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
}

impl<'a> PodControl<'a> {
    pub(crate) fn new(context: &'a ReconcileContext, pods: &'a Lister<Pod>, owner: &impl Object) -> Self {
        PodControl { context, pods, owner: owner.versioned_reference() }
    }

    /// Creates the pods `0..count` in batches that double from one, and stops after a batch with a failure.
    pub(crate) async fn create(
        &self,
        count: usize,
        pod: &(dyn Fn(usize) -> Pod + Sync),
    ) -> Result<(), Error> {
        let (mut created, mut batch) = (0, 1);
        let allowance = Allowance::new(self.pods, self.namespace());
        while created < count {
            let size = batch.min(count - created);
            let bodies: Vec<Vec<u8>> = (created..created + size).map(|index| pod(index).encode()).collect();
            let limit = max_batch(bodies[0].len());
            let results = join_all(bodies.into_iter().map(|body| self.create_one(body, &allowance))).await;
            match results.into_iter().rev().find_map(Result::err) {
                // The owner goes with its namespace.
                Some(error) if error.is_namespace_terminating() => return Ok(()),
                Some(error) => {
                    self.context.recorder().warning(
                        &self.owner,
                        "FailedCreate",
                        format!("Error creating: {error}"),
                    );
                    return Err(error);
                }
                None => (created, batch) = (created + size, (batch * 2).min(limit)),
            }
        }
        Ok(())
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
        for batch in batches(&pods[..pods.len().min(BURST_REPLICAS)]) {
            join_all(batch.iter().map(|pod| self.delete_one(pod)))
                .await
                .into_iter()
                .collect::<Result<(), _>>()?;
        }
        Ok(())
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
