//! The type model of schemas. Upstream: structured-merge-diff's `schema` package.

use serde_json::Value;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

/// The type of a value.
#[derive(Clone, Debug)]
pub enum Type {
    /// A single value.
    Scalar(Scalar),
    /// An object with known fields.
    Object(ObjectRef),
    /// An object whose keys are data: labels, annotations, resources.
    Map(Arc<Map>),
    /// A list.
    List(Arc<List>),
    /// An object, or something simpler in its place.
    Either(Arc<Either>),
    /// Any JSON: it is kept as it is.
    Any,
}

/// Structs are inline to fewer levels than this, unless a type contains itself.
const MAX_INLINE_DEPTH: usize = 8;

impl Type {
    /// How many fields, set or not, a struct of this type holds inline. A list or a map counts as one.
    pub fn inline_fields(&self) -> usize {
        match self {
            Type::Object(object) => *object.inline_fields.get_or_init(|| self.count_inline_fields(0)),
            _ => 1,
        }
    }

    fn count_inline_fields(&self, depth: usize) -> usize {
        match self {
            Type::Object(object) if depth < MAX_INLINE_DEPTH => {
                object.fields.iter().map(|field| field.ty.count_inline_fields(depth + 1)).sum()
            }
            _ => 1,
        }
    }
}

/// A value that is not made of others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scalar {
    /// `true` or `false`.
    Bool,
    /// 32 bits, signed.
    Int32,
    /// 64 bits, signed.
    Int64,
    /// A double.
    Double,
    /// Text.
    String,
    /// Bytes, in base64.
    Bytes,
    /// An amount like `500m` or `2Gi`; numbers are accepted.
    Quantity,
    /// A time in seconds, RFC 3339.
    Time,
    /// A time in microseconds, RFC 3339.
    MicroTime,
    /// A number or a text: ports, percentages.
    IntOrString,
}

/// An object's type. It may hold itself, so it is filled in after it was named.
#[derive(Clone)]
pub struct ObjectRef(Arc<OnceLock<Object>>);

impl ObjectRef {
    pub(crate) fn named() -> Self {
        Self(Arc::default())
    }

    /// Fills a named type in. The first content counts.
    pub(crate) fn fill(&self, object: Object) {
        let _ = self.0.set(object);
    }
}

impl From<Object> for ObjectRef {
    fn from(object: Object) -> Self {
        Self(Arc::new(OnceLock::from(object)))
    }
}

impl Deref for ObjectRef {
    type Target = Object;

    fn deref(&self) -> &Object {
        static UNKNOWN: Object = Object::unknown();
        self.0.get().unwrap_or(&UNKNOWN)
    }
}

impl std::fmt::Debug for ObjectRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Not the fields: a type that holds itself has no end.
        f.write_str(&self.name)
    }
}

/// An object with known fields.
#[derive(Clone, Debug)]
pub struct Object {
    /// Its name in OpenAPI documents.
    pub name: String,
    /// The fields, in the order in which they are written.
    pub fields: Vec<Field>,
    /// Whether it is replaced as a whole by apply.
    pub atomic: bool,
    /// Whether unknown fields are kept.
    pub open: bool,
    /// Whether values are held to their types while decoding, as upstream's built-in kinds are.
    /// Custom resources are validated later, with other words.
    pub typed: bool,
    /// The [`fingerprint`] and the position of each field, sorted by fingerprint and then by name.
    pub(crate) by_name: Vec<(u32, u32)>,
    /// Positions in `fields` of those that are written even if unset.
    pub(crate) always_written: Vec<usize>,
    /// The result of [`Type::inline_fields`].
    pub(crate) inline_fields: OnceLock<usize>,
    /// Positions in `fields` of those with a default.
    pub(crate) defaulted: Vec<usize>,
    /// What a CRD says of the `metadata` of a resource. Only its defaults count.
    pub(crate) declared_metadata: Option<Type>,
    /// What it is in protobuf, by number.
    pub(crate) message: Vec<Part>,
    /// The number of each of `fields` in that message, or in one that it embeds.
    pub(crate) tags: Vec<Option<u32>>,
}

/// A part of a protobuf message.
#[derive(Clone, Debug)]
pub(crate) enum Part {
    /// The field at this position.
    Field(u32, usize),
    /// A message of its own that holds some of the object's fields: what Go embeds.
    Embedded(u32, Vec<Part>),
}

impl Part {
    pub(crate) fn tag(&self) -> u32 {
        match self {
            Part::Field(tag, _) | Part::Embedded(tag, _) => *tag,
        }
    }

    fn note_tags(&self, tags: &mut [Option<u32>]) {
        match self {
            Part::Field(tag, at) => tags[*at] = Some(*tag),
            Part::Embedded(_, parts) => parts.iter().for_each(|part| part.note_tags(tags)),
        }
    }
}

impl Object {
    const fn unknown() -> Self {
        Self {
            name: String::new(),
            fields: Vec::new(),
            atomic: false,
            open: false,
            typed: false,
            by_name: Vec::new(),
            always_written: Vec::new(),
            inline_fields: OnceLock::new(),
            defaulted: Vec::new(),
            declared_metadata: None,
            message: Vec::new(),
            tags: Vec::new(),
        }
    }

    pub(crate) fn new(name: String, fields: Vec<Field>, message: Vec<Part>) -> Self {
        let mut by_name: Vec<(u32, u32)> =
            fields.iter().map(|field| fingerprint(&field.name)).zip(0..).collect();
        by_name.sort_by_key(|&(fingerprint, at)| (fingerprint, fields[at as usize].name.as_str()));
        let always_written = (0..fields.len()).filter(|at| fields[*at].is_always_written()).collect();
        let defaulted = (0..fields.len()).filter(|at| fields[*at].default.is_some()).collect();
        let mut tags = vec![None; fields.len()];
        message.iter().for_each(|part| part.note_tags(&mut tags));
        Self { name, fields, by_name, always_written, defaulted, message, tags, ..Self::unknown() }
    }

    /// The field of a name.
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.position(name).map(|at| &self.fields[at])
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        let wanted = fingerprint(name);
        let candidates = &self.by_name[self.by_name.partition_point(|entry| entry.0 < wanted)..];
        let order = |&(fingerprint, at): &(u32, u32)| {
            fingerprint.cmp(&wanted).then_with(|| self.fields[at as usize].name.as_str().cmp(name))
        };
        // Mostly no other field has this fingerprint.
        let found =
            if order(candidates.first()?).is_eq() { 0 } else { candidates.binary_search_by(order).ok()? };
        Some(candidates[found].1 as usize)
    }

    /// The name in errors: `v1.Pod`.
    pub(crate) fn go_name(&self) -> &str {
        self.name.rmatch_indices('.').nth(1).map_or(&self.name, |(at, _)| &self.name[at + 1..])
    }
}

/// Distinguishes most names of one object, so that a lookup compares numbers and then one string.
fn fingerprint(name: &str) -> u32 {
    match name.as_bytes() {
        bytes @ [first, .., last] => {
            u32::from_be_bytes([bytes.len() as u8, *first, bytes[bytes.len() / 2], *last])
        }
        _ => 0,
    }
}

/// A field of an object.
#[derive(Clone, Debug)]
pub struct Field {
    /// Its name in JSON.
    pub name: String,
    /// What it holds.
    pub ty: Type,
    /// When it is written.
    pub presence: Presence,
    /// Whether it must be there.
    pub required: bool,
    /// What it is where nothing was said.
    pub default: Option<Value>,
    /// Whether null is a value of its own, and does not mean that nothing was said. Only the
    /// fields of custom resources may be.
    pub nullable: bool,
    /// How a strategic merge patch changes it.
    pub patch: Strategy,
    /// Whether such a patch replaces it, though it is an object.
    pub(crate) patch_replaces: bool,
    /// Its path in errors, which names what Go embeds: `VolumeSource.hostPath`.
    pub(crate) route: String,
    /// The named type of its values in errors: `v1.Protocol`.
    pub(crate) alias: Option<String>,
    /// The named type of the whole field in errors: `v1.ResourceList`.
    pub(crate) named: Option<String>,
}

impl Field {
    pub(crate) fn is_always_written(&self) -> bool {
        matches!(self.presence, Presence::Nullable | Presence::Always)
    }
}

/// When a field is written to JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Where it was set, be it to zero.
    Set,
    /// Where it is neither zero nor empty.
    Filled,
    /// Always: zero, an empty text or object, or null stand for what was not set.
    Always,
    /// Always: null where it was not set.
    Nullable,
}

/// How a strategic merge patch changes a field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Strategy {
    /// Whether lists are merged and not replaced.
    pub merge: bool,
    /// The field that tells the list's items apart; none where items are single values.
    pub key: Option<String>,
    /// Whether a patch names the keys that stay, by `$retainKeys`.
    pub retain_keys: bool,
}

/// An object whose keys are data.
#[derive(Clone, Debug)]
pub struct Map {
    /// What each key leads to.
    pub values: Type,
    /// Whether it is replaced as a whole by apply.
    pub atomic: bool,
}

/// A list.
#[derive(Clone, Debug)]
pub struct List {
    /// What each item is.
    pub items: Type,
    /// How apply merges it.
    pub kind: ListKind,
    /// Whether protobuf has it in a message of its own.
    pub(crate) wrapped: bool,
}

/// How apply merges a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListKind {
    /// As a whole.
    Atomic,
    /// Item by item; each value is there once.
    Set,
    /// Item by item; these fields tell items apart.
    Map(Vec<String>),
}

/// An object, or something simpler in its place.
#[derive(Clone, Debug)]
pub struct Either {
    /// The object.
    pub object: ObjectRef,
    /// What may stand in its place.
    pub other: Type,
    /// Their numbers in protobuf.
    pub(crate) tags: (u32, u32),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_among_others_with_the_same_fingerprint() {
        let names = ["a3m0z", "b", "a1m0z", "", "spec", "a5m0z", "a", "ä"];
        assert_eq!(fingerprint(names[0]), fingerprint(names[2]));
        let fields = names.map(|name| crate::custom::field(name, Type::Any, false));
        let object = Object::new(String::new(), fields.into(), Vec::new());
        for name in names.into_iter().chain(["a0m0z", "a2m0z", "a9m0z", "c", "longer than all"]) {
            assert_eq!(object.position(name), names.iter().position(|known| *known == name), "{name}");
        }
    }
}
