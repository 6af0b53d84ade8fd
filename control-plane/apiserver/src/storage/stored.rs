//! A stored object, ready to serve: its JSON text, plus the labels and fields that selectors need. Lists and
//! watches never parse it again.
//!
//! Upstream: `cachingObject` in `k8s.io/apiserver/pkg/storage/cacher`.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use bytes::Bytes;
use serde_json::Value;
use skiff_apimachinery::limits::{ENVELOPE_DEPTH, Meter};
use skiff_kube::raw::{self, Spans};
use skiff_store_api::pb::mvccpb::KeyValue;

use super::{Serialized, codec};
use crate::error::{Error, Result};
use crate::object;
use crate::resource::Resource;

/// The levels around `managedFields` in a response: a list, its items, the object and its metadata.
const AROUND_MANAGERS: usize = 4;

/// An object at a revision.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The revision of its last write or its deletion.
    pub revision: i64,
    json: Bytes,
    uid: Box<str>,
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
        Stored::read_after(resource, kv, None)
    }

    /// The same, given another revision of the object. Of a large object, the managedFields are copied as text, and
    /// a spec that `previous` has too is known to have its defaults.
    pub(crate) fn read_after(
        resource: &Resource,
        kv: &KeyValue,
        previous: Option<&Stored>,
    ) -> Result<Stored> {
        let text: &[u8] = &kv.value;
        let spans = Spans::of_large(text);
        let is_spec_defaulted = spans.spec.zip(previous).is_some_and(|(spec, previous)| {
            Spans::of(&previous.json).spec.is_some_and(|known| previous.json[known] == text[spec])
        });
        if let Some(managers) = spans.managed_fields.filter(|span| is_plain(&text[span.clone()])) {
            // Normalization would drop an empty list.
            let stored =
                Stored::decode(resource, kv, &raw::replace(text, &managers, b"[{}]"), is_spec_defaulted)?;
            if let Some(placeholder) = Spans::of(&stored.json).managed_fields {
                let json = Bytes::from(raw::replace(&stored.json, &placeholder, &text[managers]));
                return Ok(Stored { json, ..stored });
            }
        }
        Stored::decode(resource, kv, text, is_spec_defaulted)
    }

    /// Decodes `text` as the value of `kv`.
    fn decode(resource: &Resource, kv: &KeyValue, text: &[u8], is_spec_defaulted: bool) -> Result<Stored> {
        let unreadable = |problem: codec::DecodeError| Error::unreadable(&kv.key, problem.to_string());
        let mut value = codec::parse(text).map_err(unreadable)?;
        if object::text(&value, "metadata.name").is_empty() {
            return Err(Error::unreadable(&kv.key, "it is not an object with a name"));
        }
        if let Some(custom) = &resource.custom {
            custom.prune(&mut value);
        } else {
            drop_deep_managers(&mut value);
            value = codec::to_storage_version(resource, value).map_err(unreadable)?;
            resource.default_stored(&mut value, is_spec_defaulted);
        }
        Stored::new(resource, value, kv.mod_revision)
    }

    /// Builds one from an object in the storage version.
    ///
    /// # Errors
    /// 500 if the value is not an object.
    pub fn new(resource: &Resource, mut value: Value, revision: i64) -> Result<Stored> {
        object::set(&mut value, "resourceVersion", Some(revision.to_string().into()))?;
        Ok(Stored::with_json(resource, &value, revision, serialize(&value)?))
    }

    fn with_json(resource: &Resource, value: &Value, revision: i64, json: Bytes) -> Stored {
        let select = |field: &crate::resource::SelectableField| -> Box<str> {
            let found = field.path.split('|').filter_map(|path| object::at(value, path));
            let mut texts = found.filter_map(|found| match found {
                Value::Null => None,
                Value::String(text) if text.is_empty() => None,
                Value::String(text) => Some(Box::<str>::from(text.as_str())),
                other => Some(other.to_string().into()),
            });
            texts.next().unwrap_or_else(|| field.default.into())
        };
        let common =
            ["metadata.name", "metadata.namespace"].map(|path| Box::<str>::from(object::text(value, path)));
        let fields = common.into_iter().chain(resource.fields.iter().map(select)).collect();
        let labels = object::at(value, "metadata.labels").and_then(Value::as_object);
        let labels = labels.into_iter().flatten();
        let labels =
            labels.map(|(key, value)| (key.as_str().into(), value.as_str().unwrap_or_default().into()));
        let mut labels: Box<[(Box<str>, Box<str>)]> = labels.collect();
        labels.sort_unstable();
        Stored {
            references: OnceLock::new(),
            revision,
            fields,
            labels,
            controller: Controller::of(value).map(Box::new),
            deleting: object::at(value, "metadata.deletionTimestamp").is_some_and(|time| !time.is_null()),
            uid: object::text(value, "metadata.uid").into(),
            json,
        }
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

    pub(crate) fn uid(&self) -> &str {
        &self.uid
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
        let span = Spans::of(&self.json).resource_version;
        let span = span.ok_or_else(|| Error::internal("a decoded object has no resourceVersion"))?;
        let json = raw::replace(&self.json, &span, format!("\"{revision}\"").as_bytes());
        Ok(Stored { revision, json: json.into(), ..self.clone() })
    }

    /// Whether it refers to an object. `list` gives all that it refers to, and is called once: a node asks for each
    /// of a pod's Secrets, and decoding the pod every time would be quadratic.
    pub(crate) fn refers_to(
        &self,
        resource: &str,
        name: &str,
        list: fn(&Stored) -> BTreeSet<Reference>,
    ) -> bool {
        self.references(list).binary_search_by(|(of, named)| (*of, &**named).cmp(&(resource, name))).is_ok()
    }

    /// All that it [refers to](Stored::refers_to).
    pub(crate) fn references(&self, list: fn(&Stored) -> BTreeSet<Reference>) -> &[Reference] {
        self.references.get_or_init(|| list(self).into_iter().collect())
    }

    /// Approximate memory use, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.json.len() + 32 * (self.fields.len() + 2 * self.labels.len())
    }
}

/// A [`Stored`] that lacks only its revision.
pub(crate) struct Uncommitted {
    stored: Stored,
    text: Serialized,
}

impl Uncommitted {
    /// From an object that [`Resource::is_canonical`], and its text. `None` if decoding that may give anything else.
    pub(crate) fn new(resource: &Resource, value: &Value, text: &Serialized) -> Option<Uncommitted> {
        let managers = object::at(value, "metadata.managedFields").and_then(Value::as_array);
        // serde_json gives keys with this prefix a meaning.
        let is_exact = std::str::from_utf8(text.json()).is_ok_and(|json| !json.contains("$serde_json"))
            && managers.into_iter().flatten().all(is_shallow);
        is_exact.then(|| Uncommitted {
            stored: Stored::with_json(resource, value, 0, Bytes::new()),
            text: text.clone(),
        })
    }

    /// The value in storage.
    pub(crate) fn json(&self) -> &Bytes {
        self.text.json()
    }

    pub(crate) fn commit(self, revision: i64) -> Stored {
        Stored { revision, json: self.text.at(revision).into(), ..self.stored }
    }
}

/// JSON text without spare capacity, which would be up to half of what a watch cache holds.
fn serialize(value: &Value) -> Result<Bytes> {
    Ok(serde_json::to_vec(value).map_err(Error::internal)?.into_boxed_slice().into())
}

/// Drops entries of `managedFields` that an earlier release accepted and that a node cannot read within a list.
fn drop_deep_managers(object: &mut Value) {
    let managers = object.get_mut("metadata").and_then(|metadata| metadata.get_mut("managedFields"));
    if let Some(Value::Array(managers)) = managers {
        managers.retain(is_shallow);
    }
}

fn is_shallow(manager: &Value) -> bool {
    Meter::new(ENVELOPE_DEPTH, usize::MAX, usize::MAX).value(manager, AROUND_MANAGERS + 1).is_ok()
}

/// Whether well-formed managedFields can be served without being decoded: they are not too deep, and have no
/// whitespace, which could split a watch event, and no number, escape or reserved key that may not parse.
fn is_plain(managers: &[u8]) -> bool {
    let (mut depth, mut is_string, mut is_escaped) = (AROUND_MANAGERS, false, false);
    for byte in managers {
        match *byte {
            b'u' if is_escaped => return false,
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_string = !is_string,
            b'$' => return false,
            _ if is_string => {}
            b'{' | b'[' if depth < ENVELOPE_DEPTH => depth += 1,
            b'}' | b']' => depth -= 1,
            b',' | b':' => {}
            _ => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::resource::Registry;

    /// A large pod without its defaults.
    fn pod(fields: &str) -> KeyValue {
        let container = json!({"name": "c", "args": ["x".repeat(64 << 10)], "ports": [{"containerPort": 1}]});
        let metadata = json!({"name": "p", "managedFields": [{"manager": "m", "fieldsV1": "FIELDS"}]});
        let pod = json!({"kind": "Pod", "apiVersion": "v1", "metadata": metadata, "spec": {"containers": [container]}});
        KeyValue {
            value: pod.to_string().replace("\"FIELDS\"", fields).into(),
            mod_revision: 9,
            ..KeyValue::default()
        }
    }

    #[test]
    fn managed_fields_are_copied_only_where_decoding_gives_the_same() {
        let pods = Registry::builtin().get("", "v1", "pods").unwrap().clone();
        let nested =
            |levels: usize| format!("{}{{}}{}", r#"{"f:a":"#.repeat(levels - 1), "}".repeat(levels - 1));
        let (deepest, too_deep) = (nested(121), nested(122));
        for (fields, is_copied) in [
            (r#"{"k:{\"name\":\"a ]\\\\\"}":{".":{}}}"#, true),
            (deepest.as_str(), true),
            (too_deep.as_str(), false),
            ("{\"f:a\":\n{}}", false),
            (r#"{"f:\ud800":{}}"#, false),
            (r#"{"f:a":1e999}"#, false),
            (r#"{"$serde_json::private::RawValue":{}}"#, false),
        ] {
            let kv = pod(fields);
            let managers = Spans::of_large(&kv.value).managed_fields.unwrap();
            assert_eq!(is_plain(&kv.value[managers]), is_copied, "{fields}");
            let [read, decoded] = [Stored::read(&pods, &kv), Stored::decode(&pods, &kv, &kv.value, false)]
                .map(|stored| stored.ok().map(|stored| stored.json));
            assert!(read == decoded && (read.is_some() || !is_copied), "{fields}");
        }
    }

    #[test]
    fn a_previous_revision_withholds_no_default() {
        let pods = Registry::builtin().get("", "v1", "pods").unwrap().clone();
        let first = Stored::read(&pods, &pod("{}")).unwrap();
        let mut next = Stored::read_after(&pods, &pod("{}"), Some(&first)).unwrap().value().unwrap();
        assert_eq!(next["spec"]["containers"][0]["ports"][0]["protocol"], "TCP");
        next["status"] = json!({"podIP": "10.0.0.1"});
        let kv = KeyValue { value: next.to_string().into(), ..KeyValue::default() };
        let read = Stored::read_after(&pods, &kv, Some(&first)).unwrap().value().unwrap();
        assert_eq!(read["status"]["podIPs"], json!([{"ip": "10.0.0.1"}]));
        assert_eq!(read["spec"], next["spec"]);
    }

    #[test]
    fn a_deletion_event_differs_only_in_its_resource_version() {
        let stored = Stored::read(Registry::builtin().get("", "v1", "pods").unwrap(), &pod("{}")).unwrap();
        let mut expected = stored.value().unwrap();
        expected["metadata"]["resourceVersion"] = "10".into();
        assert_eq!(stored.at(10).unwrap().value().unwrap(), expected);
    }
}
