//! How many pods the controllers of a budget's pods want. Upstream: `getExpectedScale` in `pkg/controller/disruption`.

use std::collections::{HashMap, HashSet};

use serde::Deserialize;
use skiff_kube::api::autoscaling::v1::Scale;
use skiff_kube::cache::ControllerRef;
use skiff_kube::metadata::PartialObjectMetadata;
use skiff_kube::{Cached, Error, Lister, Loopback, Object, ObjectKey};

use super::{DisruptionController, Partial};
use crate::util::pod::PodSummary;

/// Why the expected number of pods is unknown.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExpectedScaleError {
    #[error("found no controllers for pod {0:?}")]
    NoController(String),
    #[error("{0} does not implement the scale subresource")]
    NoSubresource(String),
    #[error(transparent)]
    Api(#[from] Error),
}

/// The UID and the replicas of a controller.
type ControllerScale = (String, i32);

fn find<K: 'static>(lister: &Lister<K>, namespace: &str, reference: ControllerRef<'_>) -> Option<Cached<K>> {
    let found = lister.get(&ObjectKey::new(namespace, reference.name))?;
    (found.uid().ok()? == reference.uid).then_some(found)
}

fn scale_of<K>(controller: &Cached<K>) -> Option<ControllerScale> {
    #[derive(Deserialize)]
    struct Spec {
        replicas: Option<i32>,
    }
    Some((controller.uid().ok()?, controller.project::<Partial<Spec>>().ok()?.spec?.replicas.unwrap_or(1)))
}

/// Reads the scale subresource of a pod's controller, which may be a custom resource.
async fn live_scale(
    client: &dyn Loopback,
    pod: &PodSummary,
) -> Result<Option<ControllerScale>, ExpectedScaleError> {
    let metadata = pod.cached.project::<PartialObjectMetadata>()?.metadata;
    let Some(owner) = metadata.owners().iter().find(|owner| owner.controller == Some(true)) else {
        return Ok(None);
    };
    let Some(resource) = client.resource_for_kind(&owner.api_version, &owner.kind) else { return Ok(None) };
    if !resource.subresources.contains(&"scale") {
        return Err(ExpectedScaleError::NoSubresource(resource.qualified_name()));
    }
    let scale = match client
        .send(resource.get(&ObjectKey::new(pod.cached.namespace(), &owner.name), "scale"))
        .await
    {
        Err(error) if error.is_not_found() => return Ok(None),
        found => Scale::decode(&found?).map_err(Error::from)?,
    };
    let replicas = scale.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(0);
    Ok((scale.uid() == owner.uid).then(|| (owner.uid.clone(), replicas)))
}

impl DisruptionController {
    /// The scale of a built-in controller. A Deployment counts, not its ReplicaSets.
    fn cached_scale(&self, namespace: &str, reference: ControllerRef<'_>) -> Option<ControllerScale> {
        match reference.kind {
            "StatefulSet" => scale_of(&find(&self.stateful_sets, namespace, reference)?),
            "ReplicationController" => scale_of(&find(&self.replication_controllers, namespace, reference)?),
            "ReplicaSet" => {
                let set = find(&self.replica_sets, namespace, reference)?;
                match set.controller().filter(|owner| owner.kind == "Deployment") {
                    Some(owner) => scale_of(&find(&self.deployments, namespace, owner)?),
                    None => scale_of(&set),
                }
            }
            _ => None,
        }
    }

    /// The sum of the replicas of the pods' controllers. A pod without one adds nothing.
    pub(super) async fn expected_scale(
        &self,
        client: &dyn Loopback,
        pods: &[PodSummary],
    ) -> Result<i32, ExpectedScaleError> {
        let (mut seen, mut scales) = (HashSet::new(), HashMap::new());
        for pod in pods {
            let Some(reference) = pod.cached.controller().filter(|owner| seen.insert(owner.uid)) else {
                continue;
            };
            let scale = match self.cached_scale(pod.cached.namespace(), reference) {
                None => live_scale(client, pod).await?,
                cached => cached,
            };
            let (uid, replicas) =
                scale.ok_or_else(|| ExpectedScaleError::NoController(pod.name().to_owned()))?;
            scales.insert(uid, replicas);
        }
        Ok(scales.into_values().fold(0, i32::saturating_add))
    }
}
