//! NodeRestriction of TokenRequests: a node gets tokens bound to its own pods, for the audiences that those
//! pods' volumes need.

use serde::Deserialize;
use serde_json::Value;

use super::NodeRestriction;
use crate::auth::references::{PersistentVolume, Pod, read};
use crate::auth::{Authorizer, AuthorizerAttributes, User};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::request::Target;
use crate::resource::Registry;
use crate::storage::Stored;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TokenRequestSpec {
    audiences: Option<Vec<String>>,
    bound_object_ref: Option<BoundObjectReference>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct BoundObjectReference {
    api_version: String,
    kind: String,
    name: String,
    uid: String,
}

impl NodeRestriction {
    /// Admits a TokenRequest for the service account `target`.
    pub(crate) async fn admit_token_request(
        listers: &dyn Listers,
        registry: &Registry,
        authorizer: &Authorizer,
        user: &User,
        target: &Target,
        request: &Value,
    ) -> Result<()> {
        let Some(node) = user.node() else { return Ok(()) };
        let forbidden = |why: &str| Err(Error::forbidden(&target.resource, &target.name, why));
        let spec = TokenRequestSpec::deserialize(&request["spec"]).unwrap_or_default();
        let is_pod = |bound: &BoundObjectReference| {
            bound.api_version == "v1" && bound.kind == "Pod" && !bound.name.is_empty()
        };
        let Some(bound) = spec.bound_object_ref.filter(is_pod) else {
            return forbidden("node requested token not bound to a pod");
        };
        if bound.uid.is_empty() {
            return forbidden("node requested token with a pod binding without a uid");
        }
        let pod = listers
            .get(&Target::builtin(registry, "", "pods", &target.namespace, &bound.name)?, false)
            .await?;
        let pod: Pod = read(&pod).ok_or_else(|| Error::internal("cannot read the bound pod"))?;
        if bound.uid != pod.metadata.uid {
            return forbidden(&format!(
                "the UID in the bound object reference ({}) does not match the UID in record. The object might \
                 have been deleted and then recreated",
                bound.uid
            ));
        }
        if pod.spec.node_name != node {
            return forbidden("node requested token bound to a pod scheduled on a different node");
        }
        let audience = match spec.audiences.as_deref().unwrap_or_default() {
            [] => "",
            [audience] => audience,
            _ => return forbidden("node may only request 0 or 1 audiences"),
        };
        let authz = AuthorizerAttributes {
            resource: audience,
            namespace: &target.namespace,
            name: &target.name,
            ..AuthorizerAttributes::of(user, "request-serviceaccounts-token-audience")
        };
        if pod.token_audiences().any(|projected| projected == audience)
            || csi_driver_needs(listers, registry, &target.namespace, &pod, audience).await?
            || authorizer.allows(&authz).await?
        {
            return Ok(());
        }
        forbidden(&format!(
            "audience {audience:?} not found in pod spec volume, {} is not authorized to request tokens for this \
             audience",
            user.name
        ))
    }
}

/// Whether the CSIDriver of one of a pod's volumes has the audience among its `tokenRequests`.
async fn csi_driver_needs(
    listers: &dyn Listers,
    registry: &Registry,
    namespace: &str,
    pod: &Pod,
    audience: &str,
) -> Result<bool> {
    let mut drivers: Vec<String> = pod.csi_drivers().map(str::to_owned).collect();
    for claim in pod.claims().collect::<Vec<_>>() {
        let Some(claim) = find(listers, registry, "", "persistentvolumeclaims", namespace, &claim).await?
        else {
            continue;
        };
        let claim = claim.value()?;
        let volume =
            find(listers, registry, "", "persistentvolumes", "", object::text(&claim, "spec.volumeName"))
                .await?;
        let volume = volume.and_then(|volume| read::<PersistentVolume>(&volume));
        drivers.extend(volume.as_ref().and_then(PersistentVolume::csi_driver).map(str::to_owned));
    }
    for driver in drivers {
        let Some(driver) = find(listers, registry, "storage.k8s.io", "csidrivers", "", &driver).await? else {
            continue;
        };
        let driver = driver.value()?;
        let mut requests = driver["spec"]["tokenRequests"].as_array().into_iter().flatten();
        if requests.any(|request| object::text(request, "audience") == audience) {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn find(
    listers: &dyn Listers,
    registry: &Registry,
    group: &str,
    plural: &str,
    namespace: &str,
    name: &str,
) -> Result<Option<Stored>> {
    match listers.get(&Target::builtin(registry, group, plural, namespace, name)?, true).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(Some),
    }
}
