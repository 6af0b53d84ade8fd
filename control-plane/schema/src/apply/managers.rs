//! Encoding and decoding of `metadata.managedFields`. Upstream: apimachinery's `managedfields/internal`.

use super::ApplyError;
use super::set::FieldSet;
use serde_json::{Map, Value, json};
use std::collections::{HashMap, HashSet};

/// How many entries of updates an object keeps; older ones become one.
pub(super) const UPDATERS_MAX: usize = 10;
const OLD_UPDATES: &str = "ancient-changes";

/// Who manages fields. Entries with the same identity are one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Manager {
    pub(super) name: String,
    /// By apply, and not by update.
    pub(super) applies: bool,
    /// An applier's may change from one time to the next, an updater's is part of its identity.
    pub(super) api_version: String,
    pub(super) subresource: String,
}

impl Manager {
    fn identity(&self) -> (&str, Option<&str>, &str) {
        (&self.name, (!self.applies).then_some(&self.api_version), &self.subresource)
    }
}

/// As conflicts name it.
impl std::fmt::Display for Manager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.name)?;
        if !self.subresource.is_empty() {
            write!(f, " with subresource {:?}", self.subresource)?;
        }
        if self.applies { Ok(()) } else { write!(f, " using {}", self.api_version) }
    }
}

/// One manager's fields.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) manager: Manager,
    pub(super) fields: FieldSet,
    /// When they last changed; RFC 3339, which sorts as it is.
    pub(super) time: Option<String>,
}

/// All managers of an object.
#[derive(Clone, Debug, Default)]
pub(super) struct Managers(pub(super) Vec<Entry>);

impl Managers {
    /// Reads an object's entries.
    pub(super) fn of(object: &Value) -> Result<Self, ApplyError> {
        Self::read(object, None)
    }

    /// The same, with field sets as [`FieldSet::read`] gives them.
    pub(super) fn read(object: &Value, unread: Option<&str>) -> Result<Self, ApplyError> {
        let entries = object["metadata"]["managedFields"].as_array().map_or(&[][..], Vec::as_slice);
        let mut managers = Self::default();
        for (index, entry) in entries.iter().enumerate() {
            let text = |name: &str| entry[name].as_str().unwrap_or_default().to_owned();
            let wrong = |reason: &str| {
                Err(ApplyError::Malformed(format!("failed to decode managed fields: {reason}")))
            };
            let applies = match entry["operation"].as_str() {
                Some("Apply") => true,
                Some("Update") => false,
                _ => return wrong("operation must be `Apply` or `Update`"),
            };
            if text("apiVersion").is_empty() {
                return wrong("apiVersion must not be empty");
            }
            if text("fieldsType") != "FieldsV1" {
                return wrong(&format!(
                    "invalid fieldsType {:?} in managed fields entry {index}",
                    text("fieldsType")
                ));
            }
            let fields = match &entry["fieldsV1"] {
                Value::Null => FieldSet::default(),
                fields => FieldSet::read(fields, unread)?,
            };
            let (name, api_version, subresource) = (text("manager"), text("apiVersion"), text("subresource"));
            let manager = Manager { name, applies, api_version, subresource };
            let time = entry["time"].as_str().map(Into::into);
            managers.0.push(Entry { manager, fields, time });
        }
        // Of entries with the same identity the last one counts.
        let mut seen = HashSet::new();
        let mut kept: Vec<bool> =
            managers.0.iter().rev().map(|it| seen.insert(it.manager.identity())).collect();
        managers.0.retain(|_| kept.pop().unwrap_or(true));
        Ok(managers)
    }

    /// Takes a manager's entry out.
    pub(super) fn take(&mut self, manager: &Manager) -> Option<Entry> {
        let at = self.0.iter().position(|entry| entry.manager.identity() == manager.identity())?;
        Some(self.0.remove(at))
    }

    /// Adds an entry, unless it has no fields.
    pub(super) fn add(&mut self, entry: Entry) {
        if !entry.fields.is_empty() {
            self.0.push(entry);
        }
    }

    /// Merges the oldest updates of each version until there are few enough.
    pub(super) fn cap(&mut self) {
        let mut many = self.0.iter().filter(|entry| !entry.manager.applies).count();
        if many <= UPDATERS_MAX {
            return;
        }
        self.0.sort_by(|a, b| (&a.time, &a.manager).cmp(&(&b.time, &b.manager)));
        let mut oldest: HashMap<String, usize> = HashMap::new();
        for newer in std::mem::take(&mut self.0) {
            let next = self.0.len();
            let first = match many > UPDATERS_MAX && !newer.manager.applies {
                true => *oldest.entry(newer.manager.api_version.clone()).or_insert(next),
                false => next,
            };
            let Some(bucket) = self.0.get_mut(first) else {
                self.0.push(newer);
                continue;
            };
            bucket.manager =
                Manager { name: OLD_UPDATES.into(), subresource: String::new(), ..newer.manager };
            bucket.fields = std::mem::take(&mut bucket.fields).union(&newer.fields);
            bucket.time = newer.time;
            many -= 1;
        }
    }

    /// Writes the entries into an object.
    pub(super) fn write(mut self, object: &mut Value) {
        let Value::Object(object) = object else { return };
        let Value::Object(metadata) = object.entry("metadata").or_insert_with(|| Value::Object(Map::new()))
        else {
            return;
        };
        if self.0.is_empty() {
            metadata.shift_remove("managedFields");
            return;
        }
        self.0.sort_by(|a, b| {
            let order = |entry: &Entry| (!entry.manager.applies, entry.time.clone());
            order(a).cmp(&order(b)).then_with(|| a.manager.cmp(&b.manager))
        });
        metadata.insert("managedFields".into(), self.0.iter().map(Entry::write).collect());
    }
}

impl Entry {
    fn write(&self) -> Value {
        let Manager { name, applies, api_version, subresource } = &self.manager;
        let mut entry = Map::with_capacity(7);
        if !name.is_empty() {
            entry.insert("manager".into(), json!(name));
        }
        entry.insert("operation".into(), json!(if *applies { "Apply" } else { "Update" }));
        entry.insert("apiVersion".into(), json!(api_version));
        if let Some(time) = &self.time {
            entry.insert("time".into(), json!(time));
        }
        entry.insert("fieldsType".into(), json!("FieldsV1"));
        entry.insert("fieldsV1".into(), self.fields.to_fields_v1());
        if !subresource.is_empty() {
            entry.insert("subresource".into(), json!(subresource));
        }
        Value::Object(entry)
    }
}
