//! One revision of an object in the model.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde_json::Value;
use skiff_kube::cache::{ControllerRef, RawObject};

/// The kinds that the model stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    ControllerRevision,
    DaemonSet,
    Deployment,
    Job,
    Node,
    PersistentVolumeClaim,
    Pod,
    ReplicaSet,
    StatefulSet,
}

impl Kind {
    pub(super) const ALL: [(Kind, &str); 9] = [
        (Kind::ControllerRevision, "controllerrevisions"),
        (Kind::DaemonSet, "daemonsets"),
        (Kind::Deployment, "deployments"),
        (Kind::Job, "jobs"),
        (Kind::Node, "nodes"),
        (Kind::PersistentVolumeClaim, "persistentvolumeclaims"),
        (Kind::Pod, "pods"),
        (Kind::ReplicaSet, "replicasets"),
        (Kind::StatefulSet, "statefulsets"),
    ];

    pub(super) fn of_plural(plural: &str) -> Option<Kind> {
        Kind::ALL.iter().find(|(_, known)| *known == plural).map(|(kind, _)| *kind)
    }

    pub(super) fn group(self) -> &'static str {
        match self {
            Kind::Node | Kind::PersistentVolumeClaim | Kind::Pod => "",
            Kind::Job => "batch",
            _ => "apps",
        }
    }

    pub(super) fn strategy(self) -> &'static dyn skiff_strategy::Kind {
        skiff_strategy::lookup(self.group(), "v1", &format!("{self:?}")).unwrap()
    }
}

/// The objects of one kind, by name.
pub(super) type Records = BTreeMap<String, Arc<Record>>;

/// A write that changed something.
#[derive(Clone)]
pub(super) struct Change {
    pub(super) revision: i64,
    pub(super) old: Option<Arc<Record>>,
    pub(super) new: Option<Arc<Record>>,
}

impl Change {
    pub(super) fn object(&self) -> &Arc<Record> {
        self.new.as_ref().or(self.old.as_ref()).unwrap()
    }

    pub(super) fn apply(&self, records: &mut Records) {
        match &self.new {
            Some(new) => records.insert(new.name.clone(), new.clone()),
            None => records.remove(&self.object().name),
        };
    }

    pub(super) fn created_pod(&self) -> Option<&Record> {
        self.new.as_deref().filter(|new| new.kind == Kind::Pod && self.old.is_none())
    }

    /// The pod whose deletion this began, as it was before.
    pub(super) fn deleted_pod(&self) -> Option<&Record> {
        let is_deleted = self.new.as_ref().is_none_or(|new| new.deleting);
        self.old.as_deref().filter(|old| old.kind == Kind::Pod && !old.deleting && is_deleted)
    }
}

#[derive(Debug)]
pub(super) struct Record {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) value: Value,
    pub(super) deleting: bool,
    ready: bool,
    /// Kind, name and UID.
    controller: Option<[String; 3]>,
    /// The values of [`SELECTABLE_FIELDS`].
    fields: [Box<str>; 2],
    revision: i64,
    json: String,
}

pub(super) const SELECTABLE_FIELDS: [&str; 2] = ["spec.nodeName", "status.phase"];

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl Record {
    pub(super) fn new(kind: Kind, mut value: Value, revision: i64) -> Arc<Record> {
        value["metadata"]["resourceVersion"] = revision.to_string().into();
        let metadata = &value["metadata"];
        let mut owners = metadata["ownerReferences"].as_array().into_iter().flatten();
        let controller = owners.find(|owner| owner["controller"] == true);
        Arc::new(Record {
            kind,
            name: text(&metadata["name"]).to_owned(),
            uid: text(&metadata["uid"]).to_owned(),
            deleting: !metadata["deletionTimestamp"].is_null(),
            ready: crate::cluster::condition(&value, "Ready")["status"] == "True",
            controller: controller
                .map(|owner| ["kind", "name", "uid"].map(|key| text(&owner[key]).to_owned())),
            fields: [text(&value["spec"]["nodeName"]).into(), text(&value["status"]["phase"]).into()],
            revision,
            json: value.to_string(),
            value,
        })
    }

    /// The count at a JSON pointer; 0 where it is omitted.
    pub(super) fn count(&self, pointer: &str) -> usize {
        self.value.pointer(pointer).and_then(Value::as_u64).unwrap_or(0) as usize
    }

    pub(super) fn replicas(&self) -> usize {
        self.count("/spec/replicas")
    }

    /// Of a pod, or of a workload's template.
    pub(super) fn image(&self) -> &str {
        let pod = self.value["spec"].get("template").unwrap_or(&self.value);
        text(&pod["spec"]["containers"][0]["image"])
    }

    pub(super) fn node(&self) -> &str {
        &self.fields[0]
    }

    pub(super) fn phase(&self) -> &str {
        &self.fields[1]
    }

    pub(super) fn is_terminal(&self) -> bool {
        matches!(self.phase(), "Succeeded" | "Failed")
    }

    pub(super) fn is_active(&self) -> bool {
        !self.deleting && !self.is_terminal()
    }

    pub(super) fn is_available(&self) -> bool {
        self.ready && !self.deleting
    }
}

/// Its line in a trace.
impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { kind, name, ready, deleting, value, .. } = self;
        write!(f, "{kind:?} {name} {}", self.image())?;
        match kind {
            Kind::Pod => write!(f, " on {} {} ready={ready} deleting={deleting}", self.node(), self.phase()),
            Kind::PersistentVolumeClaim => write!(f, "of {:?}", self.controller),
            _ => write!(f, " replicas={} {}", value["spec"]["replicas"], value["status"]),
        }
    }
}

impl RawObject for Record {
    fn name(&self) -> &str {
        &self.name
    }

    fn namespace(&self) -> &str {
        if self.kind == Kind::Node { "" } else { "default" }
    }

    fn known_uid(&self) -> Option<&str> {
        Some(&self.uid)
    }

    fn revision(&self) -> i64 {
        self.revision
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.value["metadata"]["labels"][key].as_str()
    }

    fn controller(&self) -> Option<ControllerRef<'_>> {
        self.controller.as_ref().map(|[kind, name, uid]| ControllerRef { kind, name, uid })
    }

    fn is_deleting(&self) -> bool {
        self.deleting
    }

    fn selectable_fields(&self) -> &[Box<str>] {
        &self.fields
    }

    fn json(&self) -> &[u8] {
        self.json.as_bytes()
    }
}
