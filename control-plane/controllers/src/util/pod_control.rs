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

use super::pod::PodSummary;

/// Pods that one reconcile creates or deletes.
pub(crate) const BURST_REPLICAS: usize = 500;
/// Requests in flight for one owner.
pub(crate) const MAX_BATCH: usize = 32;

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
        while created < count {
            let size = batch.min(count - created);
            let results = join_all((created..created + size).map(|index| self.create_one(pod(index)))).await;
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
                None => (created, batch) = (created + size, (batch * 2).min(MAX_BATCH)),
            }
        }
        Ok(())
    }

    async fn create_one(&self, pod: Pod) -> Result<(), Error> {
        #[derive(Deserialize)]
        struct Created {
            metadata: Metadata,
        }
        #[derive(Deserialize)]
        struct Metadata {
            name: String,
        }
        let request = self.pods.resource().create(pod.namespace(), pod.encode());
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
        for batch in pods[..pods.len().min(BURST_REPLICAS)].chunks(MAX_BATCH) {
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
