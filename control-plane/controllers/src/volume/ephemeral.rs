//! Creates the claims of generic ephemeral volumes. Each is owned by its pod, so the garbage collector deletes it.
//!
//! Upstream: `pkg/controller/volume/ephemeral`.

use std::time::Duration;

use async_trait::async_trait;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{PersistentVolumeClaim, PersistentVolumeClaimTemplate, Pod};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, ownership, pod, storage};

use super::MAX_CLAIM_TEMPLATES;
use super::pod_claims::{self, PodClaims};
use crate::manager::{ControllerContext, ControllerName};
use crate::util::allowance::Allowance;
use crate::util::index::Index;

/// A pod's templates cannot change, and each attempt costs as much as the pod is large. So a large one whose claim
/// the API server refuses skips the short delays of the back-off.
const LARGE_POD_BYTES: usize = 256 << 10;
const LARGE_POD_RETRY: Duration = Duration::from_secs(300);

fn after_failure(error: Error, pod_bytes: usize) -> ReconcileResult {
    let is_invalid = matches!(error.code(), Some(400 | 413 | 422));
    if is_invalid && pod_bytes > LARGE_POD_BYTES { Ok(Some(LARGE_POD_RETRY)) } else { Err(error) }
}

pub(super) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let (pods, claims) = (context.lister()?, context.lister()?);
    context.spawn(
        ControllerName::EphemeralVolume,
        EphemeralController { pods, claims, pods_by_claim: Index::default() },
    );
    Ok(())
}

struct EphemeralController {
    pods: Lister<Pod>,
    claims: Lister<PersistentVolumeClaim>,
    pods_by_claim: Index<ObjectKey>,
}

#[async_trait]
impl Controller for EphemeralController {
    fn name(&self) -> &'static str {
        "ephemeral_volume"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        self.pods_by_claim.clear();
        vec![
            self.pods.watch(|event| {
                let claims = pod_claims::index(&self.pods_by_claim, event, PodClaims::ephemeral_keys);
                // The updates of a pod change none of its volumes, and must not cut a back-off short.
                let uid = |pod: &Option<Cached<Pod>>| pod.as_ref().and_then(|pod| pod.uid().ok());
                if claims.is_empty() || uid(&event.old) == uid(&event.new) {
                    Vec::new()
                } else {
                    event.keys()
                }
            }),
            self.claims.watch(|event| match (&event.old, &event.new) {
                (Some(claim), None) => self.pods_by_claim.get(&claim.key()),
                _ => Vec::new(),
            }),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(pod) = self.pods.get_decoded(key)?.filter(|pod| !pod.is_deleting()) else { return Ok(None) };
        let volumes: Vec<_> =
            pod::spec(&pod).volumes.iter().flatten().filter(|volume| volume.ephemeral.is_some()).collect();
        if volumes.len() > MAX_CLAIM_TEMPLATES {
            let message = format!("the pod is beyond the limit of {MAX_CLAIM_TEMPLATES} ephemeral volumes");
            context.warning(&pod, "FailedBinding", message);
            return Ok(None);
        }
        let allowance = Allowance::new(&self.claims, &key.namespace);
        for volume in volumes {
            let template = volume.ephemeral.as_ref().and_then(|source| source.volume_claim_template.as_ref());
            let Some((template, name)) = template.zip(storage::claim_name(&pod, volume)) else { continue };
            match self.ensure_claim(context, &pod, &name, template, &allowance).await {
                Ok(()) => {}
                Err(error) if error.is_namespace_terminating() => return Ok(None),
                // The cache lags; the next attempt sees whose claim that is.
                Err(error) if error.is_already_exists() => return Err(error),
                Err(error) => {
                    context.warning(
                        &pod,
                        "FailedBinding",
                        format!("ephemeral volume {}: {error}", volume.name),
                    );
                    return after_failure(error, pod.encode().len());
                }
            }
        }
        Ok(None)
    }
}

impl EphemeralController {
    async fn ensure_claim(
        &self,
        context: &ReconcileContext,
        pod: &Pod,
        name: &str,
        template: &PersistentVolumeClaimTemplate,
        allowance: &Allowance<'_, PersistentVolumeClaim>,
    ) -> Result<(), Error> {
        let key = ObjectKey::new(pod.namespace(), name);
        if let Some(claim) = self.claims.get_decoded(&key)? {
            let foreign = || format!("PVC {key} was not created for pod {} (pod is not owner)", pod.key());
            return if storage::is_for_pod(&claim, pod) { Ok(()) } else { Err(Error::conflict(foreign())) };
        }
        let ObjectMeta { labels, annotations, .. } = template.metadata.clone().unwrap_or_default();
        let metadata = ObjectMeta {
            name: Some(key.name),
            namespace: Some(key.namespace),
            owner_references: Some(vec![ownership::controller_ref(pod)]),
            labels,
            annotations,
            ..ObjectMeta::default()
        };
        let claim = PersistentVolumeClaim { metadata, spec: Some(template.spec.clone()), status: None };
        allowance.take(claim.encode().len())?;
        context.create(&self.claims, &claim).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_invalid_claim_of_a_large_pod_waits_long() {
        assert_eq!(after_failure(Error::bad_request("a"), 1 << 20).ok(), Some(Some(LARGE_POD_RETRY)));
        assert!(after_failure(Error::bad_request("a"), 10_000).is_err());
        assert!(after_failure(Error::conflict("a"), 1 << 20).is_err());
    }
}
