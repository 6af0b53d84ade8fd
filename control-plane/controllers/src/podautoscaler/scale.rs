//! The scale subresource of an HPA's target, which may be a custom resource. Upstream: `client-go/scale`.

use skiff_kube::api::autoscaling::v1::{Scale, ScaleSpec};
use skiff_kube::api::autoscaling::v2::{CrossVersionObjectReference, HorizontalPodAutoscaler};
use skiff_kube::dynamic::ApiResource;
use skiff_kube::{Error, Loopback, Object, ObjectKey, Patch};
use skiff_status::GroupResource;

use super::error::{NoKindMatch, ScaleError};

const SCALE: &str = "scale";
/// How often an update is tried while others keep writing other fields of the target.
const CONFLICT_RETRIES: usize = 16;

/// The resource of the kind that a reference names, in its group's preferred version.
pub(super) fn resource_for(
    client: &dyn Loopback,
    reference: &CrossVersionObjectReference,
) -> Result<ApiResource, NoKindMatch> {
    let api_version = reference.api_version.as_deref().unwrap_or_default();
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    let resource = client.resource_for_group_kind(group, &reference.kind);
    resource.ok_or_else(|| NoKindMatch { kind: reference.kind.clone(), group: group.to_owned() })
}

fn spec_replicas(scale: &Scale) -> i32 {
    scale.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(0).max(0)
}

async fn get_scale(client: &dyn Loopback, resource: &ApiResource, key: &ObjectKey) -> Result<Scale, Error> {
    Ok(Scale::decode(&client.send(resource.get(key, SCALE)).await?)?)
}

/// An HPA's target, with its scale at the start of a reconcile.
pub(super) struct ScaleTarget {
    resource: ApiResource,
    key: ObjectKey,
    scale: Scale,
}

impl ScaleTarget {
    pub(super) async fn get(
        client: &dyn Loopback,
        hpa: &HorizontalPodAutoscaler,
    ) -> Result<Self, ScaleError> {
        let resource = resource_for(client, &hpa.spec.scale_target_ref)?;
        if !resource.subresources.contains(&SCALE) {
            return Err(ScaleError::NoSubresource);
        }
        let key = ObjectKey::new(hpa.namespace(), &hpa.spec.scale_target_ref.name);
        match get_scale(client, &resource, &key).await {
            Ok(scale) => Ok(ScaleTarget { resource, key, scale }),
            // For a built-in kind, upstream's message names the subresource. The group of a CRD has a dot; that
            // of a built-in kind with a scale has none.
            Err(error) if error.is_not_found() && !resource.group.contains('.') => {
                let plural = format!("{}/{SCALE}", resource.plural);
                let scale = GroupResource { group: &resource.group, resource: &plural, kind: &resource.kind };
                Err(ScaleError::Api(skiff_status::Error::not_found(&scale, &key.name).into()))
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn spec_replicas(&self) -> i32 {
        spec_replicas(&self.scale)
    }

    pub(super) fn status_replicas(&self) -> i32 {
        self.scale.status.as_ref().map_or(0, |status| status.replicas.max(0))
    }

    /// The label selector of its pods; empty where it has none.
    pub(super) fn selector(&self) -> &str {
        self.scale.status.as_ref().and_then(|status| status.selector.as_deref()).unwrap_or_default()
    }

    /// Sets `spec.replicas`. It is a conflict if that has changed since it was read: the other writer wins.
    pub(super) async fn update(&self, client: &dyn Loopback, replicas: i32) -> Result<(), Error> {
        let (mut old, mut retries) = (self.scale.clone(), 0);
        loop {
            let new = Scale { spec: Some(ScaleSpec { replicas: Some(replicas) }), ..old.clone() };
            let Some(patch) = Patch::between(&old, &new) else { return Ok(()) };
            let conflict = match client.send(self.resource.patch(&self.key, SCALE, &patch)).await {
                Err(error) if error.is_conflict() && retries < CONFLICT_RETRIES => error,
                written => return written.map(drop),
            };
            (old, retries) = (get_scale(client, &self.resource, &self.key).await?, retries + 1);
            if spec_replicas(&old) != self.spec_replicas() {
                return Err(conflict);
            }
        }
    }
}
