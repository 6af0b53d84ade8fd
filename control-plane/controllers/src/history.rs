//! The ControllerRevisions of a DaemonSet or a StatefulSet: the templates that it can be rolled back to.
//!
//! Upstream: `pkg/controller/history`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skiff_kube::api::apps::v1::ControllerRevision;
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::PodTemplateSpec;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::ownership::controller_ref;
use skiff_kube::{Cached, Error, Lister, Object};

use crate::util::controller_ref::ControllerRefManager;
use crate::util::hash::compute_hash;

/// The label that names the revision of a pod, and the hash of a ControllerRevision.
pub(crate) const CONTROLLER_REVISION_HASH: &str = "controller-revision-hash";
/// The default of `revisionHistoryLimit`.
const DEFAULT_HISTORY_LIMIT: usize = 10;
/// The hash collisions after which a reconcile fails.
const MAX_COLLISIONS: i64 = 8;

/// The `spec.template` of an owner, which is also the shape of a ControllerRevision's `data`.
#[derive(Serialize, Deserialize)]
struct TemplatePatch<T> {
    spec: TemplateField<T>,
}

#[derive(Serialize, Deserialize)]
struct TemplateField<T> {
    template: T,
}

/// The strategic merge patch that restores an owner's template. It is built from the stored JSON: a round trip
/// through `PodTemplateSpec` could change it, and that would replace every pod.
fn revision_data(owner: &[u8]) -> Result<Value, Error> {
    let mut patch: TemplatePatch<Map<String, Value>> = serde_json::from_slice(owner)?;
    patch.spec.template.insert("$patch".to_owned(), "replace".into());
    Ok(serde_json::to_value(patch)?)
}

fn data(revision: &ControllerRevision) -> &Value {
    revision.data.as_ref().map_or(&Value::Null, |data| &data.0)
}

/// The hash of a revision's data.
pub(crate) fn revision_hash(revision: &ControllerRevision) -> &str {
    revision.label(CONTROLLER_REVISION_HASH).unwrap_or_default()
}

/// The pod template that a revision holds.
pub(crate) fn revision_template(revision: &ControllerRevision) -> Result<PodTemplateSpec, Error> {
    match TemplatePatch::deserialize(data(revision)) {
        Ok(patch) => Ok(patch.spec.template),
        Err(error) => Err(Error::Decode(format!("ControllerRevision {}: {error}", revision.key()))),
    }
}

/// How many old revisions a `revisionHistoryLimit` keeps.
pub(crate) fn history_limit(limit: Option<i32>) -> usize {
    limit.and_then(|limit| limit.try_into().ok()).unwrap_or(DEFAULT_HISTORY_LIMIT)
}

/// Whether an object has an ownerReference to `owner`.
pub(crate) fn is_owned_by(object: &impl Object, owner: &impl Object) -> bool {
    object.meta().owner_references.iter().flatten().any(|reference| reference.uid == owner.uid())
}

/// The revisions of one owner.
pub(crate) struct History {
    /// The one with the owner's template.
    pub(crate) update: ControllerRevision,
    /// The others, the oldest first.
    pub(crate) old: Vec<ControllerRevision>,
}

impl History {
    /// Claims an owner's revisions, and ensures that the newest has its template. `cached` and `owner` are the
    /// same object; `template` is its template.
    pub(crate) async fn sync<O: Object>(
        context: &ReconcileContext,
        revisions: &Lister<ControllerRevision>,
        manager: &ControllerRefManager<'_, O>,
        cached: &Cached<O>,
        owner: &O,
        template: &PodTemplateSpec,
    ) -> Result<History, Error> {
        revisions.wait_for_sync().await?;
        let claimed = manager.claim(revisions).await?;
        let mut old = claimed.iter().map(Cached::decode).collect::<Result<Vec<_>, _>>()?;
        old.sort_by_key(|revision| revision.revision);
        let newest = old.last().map_or(0, |revision| revision.revision);
        let (next, wanted) = (newest.saturating_add(1), revision_data(cached.json())?);
        let update = match old.iter().rposition(|revision| *data(revision) == wanted).map(|at| old.remove(at))
        {
            None => {
                let labels = template.metadata.as_ref().and_then(|metadata| metadata.labels.clone());
                create(context, revisions, owner, labels.unwrap_or_default(), &wanted, next).await?
            }
            // A rollback: the revision becomes the newest again.
            Some(equal) if equal.revision < newest => {
                let renumber = |revision: &mut ControllerRevision| {
                    revision.revision = next;
                    Ok(())
                };
                context.modify(revisions, &equal, renumber).await?
            }
            Some(equal) => equal,
        };
        Ok(History { update, old })
    }

    /// Deletes the oldest revisions that are not live, down to `revisionHistoryLimit`.
    pub(crate) async fn truncate(
        &self,
        context: &ReconcileContext,
        revisions: &Lister<ControllerRevision>,
        limit: Option<i32>,
        is_live: impl Fn(&ControllerRevision) -> bool,
    ) -> Result<(), Error> {
        let unused: Vec<&ControllerRevision> =
            self.old.iter().filter(|revision| !is_live(revision)).collect();
        for revision in &unused[..unused.len().saturating_sub(history_limit(limit))] {
            context.delete(revisions, &revision.key(), &delete_options(revision.uid())).await?;
        }
        Ok(())
    }
}

async fn create(
    context: &ReconcileContext,
    revisions: &Lister<ControllerRevision>,
    owner: &impl Object,
    mut labels: BTreeMap<String, String>,
    wanted: &Value,
    number: i64,
) -> Result<ControllerRevision, Error> {
    let mut revision = ControllerRevision { revision: number, ..ControllerRevision::default() };
    revision.data.get_or_insert_default().0 = wanted.clone();
    for collision_count in 0..=MAX_COLLISIONS {
        let hash = compute_hash(wanted, collision_count);
        labels.insert(CONTROLLER_REVISION_HASH.to_owned(), hash.clone());
        revision.metadata = ObjectMeta {
            name: Some(format!("{}-{hash}", owner.name())),
            namespace: owner.meta().namespace.clone(),
            labels: Some(labels.clone()),
            owner_references: Some(vec![controller_ref(owner)]),
            ..ObjectMeta::default()
        };
        match context.create(revisions, &revision).await {
            Err(error) if error.is_already_exists() => {}
            created => return created,
        }
        // Either the cache is stale or the hash collides.
        let existing = context.get_live(revisions, &revision.key()).await?;
        if is_owned_by(&existing, owner) && data(&existing) == wanted {
            return Ok(existing);
        }
    }
    Err(Error::Status {
        code: 500,
        reason: "InternalError".to_owned(),
        message: format!("too many hash collisions: ControllerRevision {} already exists", revision.key()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_and_hash_are_those_of_earlier_releases() {
        let template = concat!(
            r#""metadata":{"creationTimestamp":null,"labels":{"b":"1","app":"web"}},"spec":{"containers":"#,
            r#"[{"name":"c","image":"i","ports":[{"containerPort":80}],"resources":{}}],"futureField":true}"#,
        );
        let owner = format!(r#"{{"kind":"StatefulSet","spec":{{"replicas":1,"template":{{{template}}}}}}}"#);
        let wanted = revision_data(owner.as_bytes()).unwrap();
        let stored = format!(r#"{{"spec":{{"template":{{{template},"$patch":"replace"}}}}}}"#);
        assert_eq!(wanted.to_string(), stored);
        assert_eq!(compute_hash(&wanted, 0), "6dbbdc6579");

        let revision = ControllerRevision::decode(format!(r#"{{"data":{stored}}}"#).as_bytes()).unwrap();
        assert_eq!(*data(&revision), wanted);
        assert_eq!(revision_template(&revision).unwrap().spec.unwrap().containers[0].name, "c");
    }
}
