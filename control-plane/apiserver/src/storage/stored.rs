//! A stored object, ready to serve: its JSON text, plus the labels and fields that selectors need. Lists and
//! watches never parse it again.
//!
//! Upstream: `cachingObject` in `k8s.io/apiserver/pkg/storage/cacher`.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use bytes::Bytes;
use serde_json::Value;
use skiff_apimachinery::limits::{ENVELOPE_DEPTH, Meter};
use skiff_store_api::pb::mvccpb::KeyValue;

use super::codec;
use crate::error::{Error, Result};
use crate::object;
use crate::resource::Resource;

/// An object at a revision.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The revision of its last write or its deletion.
    pub revision: i64,
    json: Bytes,
    /// Name, namespace, and the resource's other selectable fields.
    fields: Box<[Box<str>]>,
    /// Sorted.
    labels: Box<[(Box<str>, Box<str>)]>,
    controller: Option<Box<Controller>>,
    deleting: bool,
    /// Sorted; see [`Stored::refers_to`].
    references: OnceLock<Box<[Reference]>>,
}

/// The resource and name of another object in the same namespace.
type Reference = (&'static str, Box<str>);

/// An object's controller ownerReference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Controller {
    /// The owner's kind.
    pub kind: Box<str>,
    /// The owner's name, in the same namespace.
    pub name: Box<str>,
    /// The owner's UID.
    pub uid: Box<str>,
}

impl Controller {
    fn of(object: &Value) -> Option<Controller> {
        let owners = object::at(object, "metadata.ownerReferences").and_then(Value::as_array)?;
        let owner = owners.iter().find(|owner| object::flag(owner, "controller"))?;
        let text = |field| object::text(owner, field).into();
        Some(Controller { kind: text("kind"), name: text("name"), uid: text("uid") })
    }
}

impl Stored {
    /// Decodes a key-value.
    ///
    /// # Errors
    /// 500, naming the key, if it is unreadable.
    pub fn read(resource: &Resource, kv: &KeyValue) -> Result<Stored> {
        let unreadable = |problem: codec::DecodeError| Error::unreadable(&kv.key, problem.to_string());
        let mut value = codec::parse(&kv.value).map_err(unreadable)?;
        if object::text(&value, "metadata.name").is_empty() {
            return Err(Error::unreadable(&kv.key, "it is not an object with a name"));
        }
        if let Some(custom) = &resource.custom {
            custom.prune(&mut value);
        } else {
            drop_deep_managers(&mut value);
            value = codec::to_storage_version(resource, value).map_err(unreadable)?;
            resource.default_stored(&mut value);
        }
        Stored::new(resource, value, kv.mod_revision)
    }

    /// Builds one from an object in the storage version.
    ///
    /// # Errors
    /// 500 if the value is not an object.
    pub fn new(resource: &Resource, mut value: Value, revision: i64) -> Result<Stored> {
        object::set(&mut value, "resourceVersion", Some(revision.to_string().into()))?;
        let select = |field: &crate::resource::SelectableField| -> Box<str> {
            let found = field.path.split('|').filter_map(|path| object::at(&value, path));
            let mut texts = found.filter_map(|found| match found {
                Value::Null => None,
                Value::String(text) if text.is_empty() => None,
                Value::String(text) => Some(Box::<str>::from(text.as_str())),
                other => Some(other.to_string().into()),
            });
            texts.next().unwrap_or_else(|| field.default.into())
        };
        let common =
            ["metadata.name", "metadata.namespace"].map(|path| Box::<str>::from(object::text(&value, path)));
        let fields = common.into_iter().chain(resource.fields.iter().map(select)).collect();
        let labels = object::at(&value, "metadata.labels").and_then(Value::as_object);
        let labels = labels.into_iter().flatten();
        let labels =
            labels.map(|(key, value)| (key.as_str().into(), value.as_str().unwrap_or_default().into()));
        let mut labels: Box<[(Box<str>, Box<str>)]> = labels.collect();
        labels.sort_unstable();
        Ok(Stored {
            references: OnceLock::new(),
            revision,
            fields,
            labels,
            controller: Controller::of(&value).map(Box::new),
            deleting: object::at(&value, "metadata.deletionTimestamp").is_some_and(|time| !time.is_null()),
            json: serialize(&value)?,
        })
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.fields[0]
    }

    /// Its namespace; empty for none.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.fields[1]
    }

    /// The values of the selectable fields.
    #[must_use]
    pub fn fields(&self) -> &[Box<str>] {
        &self.fields
    }

    /// The value of a label.
    #[must_use]
    pub fn label(&self, key: &str) -> Option<&str> {
        let found = self.labels.binary_search_by(|(name, _)| (**name).cmp(key));
        found.ok().map(|at| &*self.labels[at].1)
    }

    /// Its controller ownerReference, if any.
    #[must_use]
    pub fn controller(&self) -> Option<&Controller> {
        self.controller.as_deref()
    }

    /// Whether it has a deletionTimestamp.
    #[must_use]
    pub fn is_deleting(&self) -> bool {
        self.deleting
    }

    /// The object as JSON text, in the storage version.
    #[must_use]
    pub fn json(&self) -> &Bytes {
        &self.json
    }

    /// Parses the object, in the storage version.
    ///
    /// # Errors
    /// None in practice: the text was serialized here.
    pub fn value(&self) -> Result<Value> {
        serde_json::from_slice(&self.json).map_err(Error::internal)
    }

    /// A copy with another resourceVersion, for a deletion event.
    ///
    /// # Errors
    /// As [`Stored::value`].
    pub fn at(&self, revision: i64) -> Result<Stored> {
        let mut value = self.value()?;
        object::set(&mut value, "resourceVersion", Some(revision.to_string().into()))?;
        Ok(Stored { revision, json: serialize(&value)?, ..self.clone() })
    }

    /// Whether it refers to an object. `list` gives all that it refers to, and is called once: a node asks for each
    /// of a pod's Secrets, and decoding the pod every time would be quadratic.
    pub(crate) fn refers_to(
        &self,
        resource: &str,
        name: &str,
        list: fn(&Stored) -> BTreeSet<Reference>,
    ) -> bool {
        let all = self.references.get_or_init(|| list(self).into_iter().collect());
        all.binary_search_by(|(of, named)| (*of, &**named).cmp(&(resource, name))).is_ok()
    }

    /// Approximate memory use, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.json.len() + 32 * (self.fields.len() + 2 * self.labels.len())
    }
}

/// JSON text without spare capacity, which would be up to half of what a watch cache holds.
fn serialize(value: &Value) -> Result<Bytes> {
    Ok(serde_json::to_vec(value).map_err(Error::internal)?.into_boxed_slice().into())
}

/// Drops entries of `managedFields` that an earlier release accepted and that a node cannot read within a list.
fn drop_deep_managers(object: &mut Value) {
    /// A list, its items, the object, its metadata, and the entries.
    const AROUND: usize = 5;
    let managers = object.get_mut("metadata").and_then(|metadata| metadata.get_mut("managedFields"));
    if let Some(Value::Array(managers)) = managers {
        managers
            .retain(|entry| Meter::new(ENVELOPE_DEPTH, usize::MAX, usize::MAX).value(entry, AROUND).is_ok());
    }
}
