//! The plugin `OwnerReferencesPermissionEnforcement`: users cannot make the garbage collector exceed their rights.
//!
//! Upstream: `plugin/pkg/admission/gc`.

use std::collections::HashSet;
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use tokio::sync::watch;

use super::attributes::{forbidden, items};
use super::{AdmissionPlugin, Attributes};
use crate::auth::{Authorizer, AuthorizerAttributes};
use crate::error::Result;
use crate::lister::Listers;
use crate::object;
use crate::resource::{Registry, SubresourceKind};

pub(super) struct OwnerReferencesPermissionEnforcement {
    pub(super) served: watch::Receiver<Arc<Registry>>,
    pub(super) authorizer: Arc<Authorizer>,
}

fn references(object: Option<&Value>) -> Vec<&Value> {
    object.into_iter().flat_map(|object| items(&object["metadata"]["ownerReferences"])).collect()
}

fn blocks(reference: &&Value) -> bool {
    object::flag(reference, "blockOwnerDeletion")
}

impl OwnerReferencesPermissionEnforcement {
    /// Blocking an owner's deletion takes `update` on its `finalizers`.
    async fn check_blocking(&self, attributes: Attributes<'_>, reference: &Value) -> Result<()> {
        let (api_version, kind) = (object::text(reference, "apiVersion"), object::text(reference, "kind"));
        let owner = self.served.borrow().of_kind(api_version, kind).cloned();
        let (group, resource, namespace) = match &owner {
            Some(owner) if owner.namespaced => (&*owner.group, &*owner.plural, &*attributes.target.namespace),
            Some(owner) => (&*owner.group, &*owner.plural, ""),
            // A user who is authorized to finalize everything need not wait until a kind is served.
            None => ("*", "*", ""),
        };
        let name = if owner.is_some() { object::text(reference, "name") } else { "*" };
        let authz = AuthorizerAttributes {
            group,
            resource,
            subresource: "finalizers",
            namespace,
            name,
            ..attributes.authorizer_attributes("update")
        };
        if self.authorizer.allows(&authz).await? {
            return Ok(());
        }
        let why = match owner {
            Some(_) => "if an ownerReference refers to a resource you can't set finalizers on".to_owned(),
            None => format!(
                "in this case because cannot find RESTMapping for APIVersion {api_version} Kind {kind}"
            ),
        };
        Err(forbidden(attributes.target, format!("cannot set blockOwnerDeletion {why}")))
    }
}

#[async_trait]
impl AdmissionPlugin for OwnerReferencesPermissionEnforcement {
    async fn validate(&self, _listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let (mut new, old) = (references(attributes.object), references(attributes.old));
        if attributes.object.is_none() || new == old {
            return Ok(());
        }
        if attributes.old.is_some() {
            let mut authz = attributes.authorizer_attributes("delete");
            // A status update includes the object's metadata.
            if attributes.part() == Some(SubresourceKind::Status) {
                authz.subresource = "";
            }
            if !self.authorizer.allows(&authz).await? {
                return Err(forbidden(
                    attributes.target,
                    "cannot set an ownerRef on a resource you can't delete",
                ));
            }
        }
        let blocked: HashSet<&Value> =
            old.into_iter().filter(blocks).map(|reference| &reference["uid"]).collect();
        new.retain(|reference| blocks(reference) && !blocked.contains(&reference["uid"]));
        for reference in new {
            self.check_blocking(attributes, reference).await?;
        }
        Ok(())
    }
}
