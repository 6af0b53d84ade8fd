//! The replica sets of a deployment: the new one, which has its template, and the old ones.

use serde_json::{Value, json};
use skiff_apiserver::object;

use super::rolling::{Limits, Size};
use crate::key::Key;

/// Tells the pods of different templates apart.
pub(super) const HASH: &str = "pod-template-hash";
/// Counts the templates that a deployment has had.
pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
/// The numbers that a replica set had before, where a template came back.
const HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// The size of the deployment when the set got its own.
const DESIRED: &str = "deployment.kubernetes.io/desired-replicas";
const MOST: &str = "deployment.kubernetes.io/max-replicas";
/// What replica sets do not take over from the annotations of their deployment.
const OWN: [&str; 5] = ["kubectl.kubernetes.io/last-applied-configuration", REVISION, HISTORY, DESIRED, MOST];

/// A replica set.
#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) key: Key,
    pub(super) object: Value,
}

fn annotation(object: &Value, name: &str) -> Option<i64> {
    object["metadata"]["annotations"].get(name)?.as_str()?.parse().ok()
}

impl Member {
    pub(super) fn new(object: Value) -> Member {
        let text = |path| object::text(&object, path);
        Member { key: Key::new(text("metadata.namespace"), text("metadata.name")), object }
    }

    pub(super) fn count(&self, path: &str) -> i64 {
        object::at(&self.object, path).and_then(Value::as_i64).unwrap_or(0)
    }

    pub(super) fn size(&self) -> Size {
        Size {
            wanted: self.count("spec.replicas"),
            available: self.count("status.availableReplicas"),
            most: annotation(&self.object, MOST),
        }
    }

    pub(super) fn revision(&self) -> i64 {
        annotation(&self.object, REVISION).unwrap_or(0)
    }

    fn created(&self) -> (i64, String) {
        (object::time(&self.object, "metadata.creationTimestamp").unwrap_or(0), self.key.name.clone())
    }

    /// It got its size when the deployment had another one.
    pub(super) fn is_resized(&self, limits: &Limits) -> bool {
        self.count("spec.replicas") > 0
            && annotation(&self.object, DESIRED).is_some_and(|desired| desired != limits.wanted)
    }

    /// It is empty, and its controller knows.
    pub(super) fn is_idle(&self) -> bool {
        let counts = ["spec.replicas", "status.replicas"];
        counts.iter().all(|path| self.count(path) == 0)
            && self.count("status.observedGeneration") >= self.count("metadata.generation")
            && object::at(&self.object, "metadata.deletionTimestamp").is_none()
    }
}

/// All replica sets of a deployment.
#[derive(Debug, Clone, Default)]
pub(super) struct Family {
    pub(super) new: Option<Member>,
    /// The oldest first.
    pub(super) old: Vec<Member>,
}

impl Family {
    pub(super) fn of(deployment: &Value, mut sets: Vec<Member>) -> Family {
        sets.sort_by_cached_key(Member::created);
        let wanted = &deployment["spec"]["template"];
        let new = sets.iter().position(|set| is_same(&set.object["spec"]["template"], wanted));
        Family { new: new.map(|place| sets.remove(place)), old: sets }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Member> {
        self.new.iter().chain(&self.old)
    }

    /// The sum of a number in all sets.
    pub(super) fn sum(&self, path: &str) -> i64 {
        self.all().map(|set| set.count(path)).sum()
    }

    /// The number of the new template.
    pub(super) fn revision(&self) -> i64 {
        self.old.iter().map(Member::revision).max().unwrap_or(0).saturating_add(1)
    }

    /// The deployment got another size since the sets got theirs.
    pub(super) fn is_resized(&self, limits: &Limits) -> bool {
        self.all().any(|set| set.is_resized(limits))
    }
}

/// Whether two templates make the same pods.
pub(super) fn is_same(one: &Value, other: &Value) -> bool {
    let plain = |template: &Value| {
        let mut template = template.clone();
        if let Some(labels) = template["metadata"]["labels"].as_object_mut() {
            labels.shift_remove(HASH);
        }
        template
    };
    plain(one) == plain(other)
}

/// Notes in a set what it has to know of its deployment.
pub(super) fn note(set: &mut Value, deployment: &Value, revision: i64) {
    if set["metadata"]["annotations"].is_null() {
        set["metadata"]["annotations"] = json!({});
    }
    let annotations = &mut set["metadata"]["annotations"];
    for (name, value) in deployment["metadata"]["annotations"].as_object().into_iter().flatten() {
        if !OWN.contains(&name.as_str()) {
            annotations[name] = value.clone();
        }
    }
    let before = annotations.get(REVISION).and_then(Value::as_str).map(str::to_owned);
    if before.as_ref().and_then(|before| before.parse().ok()).unwrap_or(0) < revision {
        annotations[REVISION] = revision.to_string().into();
        if let Some(before) = before {
            let history = annotations.get(HISTORY).and_then(Value::as_str).filter(|text| !text.is_empty());
            annotations[HISTORY] = history.map_or(before.clone(), |known| format!("{known},{before}")).into();
        }
    }
}

/// Notes the size of the deployment in a set that gets its own.
pub(super) fn note_size(set: &mut Value, limits: &Limits) {
    set["metadata"]["annotations"][DESIRED] = limits.wanted.to_string().into();
    set["metadata"]["annotations"][MOST] = limits.most().to_string().into();
}
