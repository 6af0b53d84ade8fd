//! The templates that an object has had, as `ControllerRevision`s: what a rollout can go back to.

use serde_json::{Value, json};
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::object;

use crate::hash;
use crate::key::Key;
use crate::lister::Lister;
use crate::owner::Owner;
use crate::work::{Work, exactly, uid};

/// Says which template a pod is of.
pub(crate) const LABEL: &str = "controller-revision-hash";

/// A template that an object has, or had.
#[derive(Debug, Clone)]
pub(crate) struct Revision {
    pub(crate) name: String,
    pub(crate) number: i64,
    object: Value,
}

impl Revision {
    fn new(object: Value) -> Revision {
        let name = object::text(&object, "metadata.name").to_owned();
        Revision { name, number: object["revision"].as_i64().unwrap_or(0), object }
    }

    /// The short name of what it contains.
    pub(crate) fn hash(&self) -> &str {
        self.object["metadata"]["labels"][LABEL].as_str().unwrap_or_default()
    }

    /// The template of pods.
    pub(crate) fn template(&self) -> Value {
        let mut template = self.object["data"]["spec"]["template"].clone();
        if let Some(fields) = template.as_object_mut() {
            fields.shift_remove("$patch");
        }
        template
    }
}

/// What is kept of an object: a patch that brings it back to its template.
fn data(object: &Value) -> Value {
    let mut template = object["spec"]["template"].clone();
    template["$patch"] = "replace".into();
    json!({ "spec": { "template": template } })
}

/// The revision of the template that an object has now, made where it is new, and all others,
/// the oldest first.
pub(crate) async fn current(
    work: &Work,
    revisions: &Lister,
    owner: &Owner<'_>,
) -> Result<(Revision, Vec<Revision>)> {
    revisions.cache.reaches(1).await?;
    let known = owner.claim(work, revisions).await?;
    let known = known.iter().map(|stored| stored.value().map(Revision::new)).collect::<Result<Vec<_>>>()?;
    let mut old = known;
    old.sort_by_key(|revision| revision.number);
    let newest = old.last().map_or(0, |revision| revision.number);
    let wanted = data(owner.object);
    let Some(place) = old.iter().rposition(|revision| revision.object["data"] == wanted) else {
        return Ok((create(work, revisions, owner, wanted, newest.saturating_add(1)).await?, old));
    };
    let mut now = old.remove(place);
    if now.number < newest {
        // It came back: it is the newest again.
        let number = newest.saturating_add(1);
        let change = move |revision: &mut Value| {
            revision["revision"] = number.into();
            Ok(())
        };
        let key = Key::new(&owner.key.namespace, &now.name);
        now = Revision::new(work.edit(revisions, &key, uid(&now.object), change).await?);
    }
    Ok((now, old))
}

async fn create(
    work: &Work,
    revisions: &Lister,
    owner: &Owner<'_>,
    data: Value,
    number: i64,
) -> Result<Revision> {
    let mut collisions = 0;
    loop {
        let hash = hash::name(&data, collisions);
        let mut labels = owner.object["spec"]["template"]["metadata"]["labels"].clone();
        labels[LABEL] = hash.clone().into();
        let name = format!("{}-{hash}", owner.key.name);
        let revision = json!({
            "metadata": { "name": name, "labels": labels, "ownerReferences": [owner.reference()] },
            "data": data,
            "revision": number,
        });
        let taken = match work.create(revisions, &owner.key.namespace, revision).await {
            Err(error) if error.reason() == "AlreadyExists" => error,
            made => return made.map(Revision::new),
        };
        let found = work.client.get(&revisions.target(&Key::new(&owner.key.namespace, &name))).await?;
        let owners = found["metadata"]["ownerReferences"].as_array();
        let own = owners.into_iter().flatten().any(|one| one["uid"] == owner.uid());
        if own && found["data"] == data {
            return Ok(Revision::new(found));
        }
        collisions += 1;
        if collisions > 8 {
            return Err(Error::internal(taken));
        }
    }
}

/// Deletes the oldest ones that no pod is of, so that not more than the object wants are kept.
pub(crate) async fn forget(
    work: &Work,
    revisions: &Lister,
    owner: &Owner<'_>,
    old: &[Revision],
    is_used: impl Fn(&Revision) -> bool,
) -> Result<()> {
    let kept = owner.object["spec"]["revisionHistoryLimit"].as_u64().unwrap_or(10);
    let unused: Vec<&Revision> = old.iter().filter(|revision| !is_used(revision)).collect();
    let surplus = unused.len().saturating_sub(usize::try_from(kept).unwrap_or(usize::MAX));
    for revision in &unused[..surplus] {
        let key = Key::new(&owner.key.namespace, &revision.name);
        work.delete(revisions, &key, exactly(uid(&revision.object))).await?;
    }
    Ok(())
}
