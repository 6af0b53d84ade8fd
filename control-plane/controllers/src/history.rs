//! The ControllerRevisions of a DaemonSet or a StatefulSet: the templates that it can be rolled back to.
//!
//! Upstream: `pkg/controller/history`.

use serde::Deserialize;
use serde_json::{Value, json};
use skiff_kube::api::apps::v1::{ControllerRevision, DaemonSet, StatefulSet};
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::PodTemplateSpec;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::ownership::{controller_of, controller_ref};
use skiff_kube::{Cached, Error, Lister, Object};

use crate::util::controller_ref::ControllerRefManager;
use crate::util::hash::hash_revision;
use crate::util::template::{comparable, defaulted};

/// The label that names the revision of a pod.
pub(crate) const CONTROLLER_REVISION_HASH: &str = "controller-revision-hash";
/// The default of `revisionHistoryLimit`.
const DEFAULT_HISTORY_LIMIT: usize = 10;
/// The hash collisions after which a reconcile fails.
const MAX_COLLISIONS: i32 = 8;
/// How much of its owner's name a revision's name has.
const MAX_NAME_PREFIX: usize = 223;

/// A kind whose templates are kept in ControllerRevisions.
pub(crate) trait Revisioned: Object {
    /// The label with the hash of a revision.
    const HASH_LABEL: &'static str;

    fn template(&self) -> Option<&PodTemplateSpec>;

    fn collision_count(&self) -> Option<i32>;
}

macro_rules! revisioned {
    ($kind:ty, $label:expr) => {
        impl Revisioned for $kind {
            const HASH_LABEL: &'static str = $label;

            fn template(&self) -> Option<&PodTemplateSpec> {
                self.spec.as_ref().map(|spec| &spec.template)
            }

            fn collision_count(&self) -> Option<i32> {
                self.status.as_ref()?.collision_count
            }
        }
    };
}

revisioned!(DaemonSet, CONTROLLER_REVISION_HASH);
revisioned!(StatefulSet, "controller.kubernetes.io/hash");

/// The `spec.template` of an owner, which is also the shape of a ControllerRevision's `data`.
#[derive(Deserialize)]
struct TemplatePatch<T> {
    spec: TemplateField<T>,
}

#[derive(Deserialize)]
struct TemplateField<T> {
    template: T,
}

/// The strategic merge patch that restores a template. Upstream's controllers compare it byte for byte with their
/// own, which has its keys sorted.
fn revision_data(template: &Value) -> Value {
    let mut template = defaulted(template);
    if let Some(fields) = template.as_object_mut() {
        fields.insert("$patch".to_owned(), "replace".into());
    }
    template.sort_all_objects();
    json!({ "spec": { "template": template } })
}

/// Whether a revision has this data, but for the spelling of quantities and the defaults added since its creation.
fn has_data(revision: &ControllerRevision, wanted: &Value) -> bool {
    let template = |data: &Value| data.pointer("/spec/template").map(comparable);
    data(revision) == wanted || template(data(revision)) == template(wanted)
}

fn data(revision: &ControllerRevision) -> &Value {
    revision.data.as_ref().map_or(&Value::Null, |data| &data.0)
}

/// The hash in the labels of a DaemonSet's revision and of its pods.
pub(crate) fn revision_hash(revision: &ControllerRevision) -> &str {
    revision.label(CONTROLLER_REVISION_HASH).unwrap_or(revision.name())
}

/// The pod template that a revision holds.
pub(crate) fn revision_template(revision: &ControllerRevision) -> Result<PodTemplateSpec, Error> {
    match TemplatePatch::deserialize(data(revision)) {
        Ok(patch) => Ok(patch.spec.template),
        Err(error) => Err(Error::Decode(format!("ControllerRevision {}: {error}", revision.key()))),
    }
}

/// How many old revisions a `revisionHistoryLimit` keeps; a negative one keeps all.
pub(crate) fn history_limit(limit: Option<i32>) -> usize {
    limit.map_or(DEFAULT_HISTORY_LIMIT, |limit| limit.try_into().unwrap_or(usize::MAX))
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
    /// For the owner's status.
    pub(crate) collision_count: i32,
}

impl History {
    /// Claims an owner's revisions, and ensures that the newest has its template. `cached` and `owner` are the
    /// same object.
    pub(crate) async fn sync<O: Revisioned>(
        context: &ReconcileContext,
        revisions: &Lister<ControllerRevision>,
        manager: &ControllerRefManager<'_, O>,
        cached: &Cached<O>,
        owner: &O,
    ) -> Result<History, Error> {
        let claimed = manager.claim(revisions).await?;
        let mut old = claimed.iter().map(Cached::decode).collect::<Result<Vec<_>, _>>()?;
        old.sort_by_key(|revision| revision.revision);
        let newest = old.last().map_or(0, |revision| revision.revision);
        let next = newest.saturating_add(1);
        let wanted = revision_data(&cached.project::<TemplatePatch<Value>>()?.spec.template);
        let mut collision_count = owner.collision_count().unwrap_or(0);
        let update =
            match old.iter().rposition(|revision| has_data(revision, &wanted)).map(|at| old.remove(at)) {
                None => create(context, revisions, owner, &wanted, next, &mut collision_count).await?,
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
        Ok(History { update, old, collision_count })
    }

    /// Takes out the old revisions that have the very data of the newest.
    pub(crate) fn take_duplicates(&mut self) -> Vec<ControllerRevision> {
        self.old.extract_if(.., |old| data(old) == data(&self.update)).collect()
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
        let mut result = Ok(());
        for revision in &unused[..unused.len().saturating_sub(history_limit(limit))] {
            result =
                result.and(context.delete(revisions, &revision.key(), &delete_options(revision.uid())).await);
        }
        result
    }
}

async fn create<O: Revisioned>(
    context: &ReconcileContext,
    revisions: &Lister<ControllerRevision>,
    owner: &O,
    wanted: &Value,
    number: i64,
    collision_count: &mut i32,
) -> Result<ControllerRevision, Error> {
    let mut revision = ControllerRevision { revision: number, ..ControllerRevision::default() };
    revision.data.get_or_insert_default().0 = wanted.clone();
    let mut labels =
        owner.template().and_then(|template| template.metadata.as_ref()?.labels.clone()).unwrap_or_default();
    let prefix = &owner.name()[..owner.name().floor_char_boundary(MAX_NAME_PREFIX)];
    for _ in 0..=MAX_COLLISIONS {
        let hash = hash_revision(wanted, *collision_count);
        labels.insert(O::HASH_LABEL.to_owned(), hash.clone());
        revision.metadata = ObjectMeta {
            name: Some(format!("{prefix}-{hash}")),
            namespace: owner.meta().namespace.clone(),
            labels: Some(labels.clone()),
            // `kubectl rollout history` reads the change cause from them.
            annotations: owner.meta().annotations.clone(),
            owner_references: Some(vec![controller_ref(owner)]),
            ..ObjectMeta::default()
        };
        match context.create(revisions, &revision).await {
            Err(error) if error.is_already_exists() => {}
            created => return created,
        }
        // Either the cache is stale or the hash collides.
        let existing = context.get_live(revisions, &revision.key()).await?;
        // An orphan will do: under another name, the pods that were orphaned with it would all be replaced.
        let is_usable = controller_of(existing.meta()).is_none() || is_owned_by(&existing, owner);
        if is_usable && has_data(&existing, wanted) {
            return Ok(existing);
        }
        *collision_count = collision_count.saturating_add(1);
    }
    Err(Error::Status {
        code: 500,
        reason: "InternalError".to_owned(),
        message: format!("too many hash collisions: ControllerRevision {} already exists", revision.key()),
    })
}
