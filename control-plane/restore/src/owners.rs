//! Maps ownerReferences to the UIDs that their owners have now.
//!
//! Objects are created without any, since the garbage collector deletes one whose owner is missing. They are added
//! once all objects are back.

use std::collections::HashMap;

use serde_json::{Value, json};
use skiff_kube::ObjectKey;
use skiff_kube::dynamic::ApiResource;
use skiff_kube::meta::OwnerReference;

use crate::cluster::Cluster;
use crate::fields::{self, items};
use crate::{Error, Saved, Step};

/// The resources of owners, by apiVersion and kind.
pub(crate) struct Owners(HashMap<(String, String), Option<ApiResource>>);

impl Owners {
    pub(crate) fn new(steps: &[Step]) -> Owners {
        let resources = steps.iter().map(|step| &step.saved.resource);
        Owners(
            resources.map(|known| ((known.api_version(), known.kind.clone()), Some(known.clone()))).collect(),
        )
    }

    /// The reference to the live owner of the same kind and name, unless that is gone or being deleted.
    pub(crate) async fn resolve(
        &mut self,
        cluster: &Cluster,
        dependent: &Saved,
        owner: &OwnerReference,
    ) -> Result<Option<OwnerReference>, Error> {
        let kind = (owner.api_version.clone(), owner.kind.clone());
        let resource = match self.0.get(&kind) {
            Some(known) => known.clone(),
            None => cluster.discover(&owner.api_version, &owner.kind).await?,
        };
        self.0.insert(kind, resource.clone());
        let Some(resource) = resource else { return Ok(None) };
        let live = cluster
            .optional(resource.get(&ObjectKey::new(&dependent.key.namespace, &owner.name), ""))
            .await?;
        let live = live.filter(|live| !fields::is_deleting(live)).unwrap_or_default();
        Ok(live["metadata"]["uid"]
            .as_str()
            .map(|uid| OwnerReference { uid: uid.to_owned(), ..owner.clone() }))
    }
}

/// Whether an object lacks an owner, and can take it: it has only one controller.
pub(crate) fn lacks(live: &Value, owner: &OwnerReference) -> bool {
    !items(&live["metadata"]["ownerReferences"]).iter().any(|current| {
        current["kind"] == owner.kind && current["name"] == owner.name
            || current["controller"] == true && owner.controller == Some(true)
    })
}

/// The object with one more owner; `None` if it does not lack that.
pub(crate) fn added(live: &Value, owner: &OwnerReference) -> Option<Value> {
    lacks(live, owner).then(|| {
        let (mut object, mut all) = (live.clone(), items(&live["metadata"]["ownerReferences"]).to_vec());
        all.push(json!(owner));
        fields::set(&mut object, &["metadata", "ownerReferences"], Value::Array(all));
        object
    })
}

/// The note for an owner that does not exist.
pub(crate) fn missing(owner: &OwnerReference) -> String {
    format!("without its owner {} {}, which does not exist", owner.kind, owner.name)
}
