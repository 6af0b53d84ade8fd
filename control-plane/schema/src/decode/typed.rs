//! Decodes a parsed value against its schema. Upstream: `sigs.k8s.io/json`.
//!
//! The result equals a round trip through the kind's Go struct: fields in declaration order, fields without
//! `omitempty` present, quantities and times in canonical form. Error messages match upstream's decoder,
//! because clients match on them.

use crate::types::{Field, Object, Presence, Scalar, Type};
use serde_json::{Map, Value};
use skiff_apimachinery::document::Node;
use skiff_apimachinery::limits::{self, LimitError, Meter, quoted};
use std::collections::HashSet;

/// Zero values that any object may gain by being decoded.
const SPARE_VALUES: usize = 100;

/// A decoded field of an object: its position in the schema, its name and its value.
pub(super) type Member = (usize, String, Value);

/// Has room for the fields that were sent, and for those that [`Decoder::assemble`] adds.
pub(super) fn member_buffer(sent: usize, object: &Object) -> Vec<Member> {
    Vec::with_capacity((sent + object.always_written.len()).min(object.fields.len()))
}

/// A step on the way to a value.
pub(super) enum Step<'s> {
    /// A field, and the object it belongs to.
    Field(&'s Object, &'s Field),
    Key(String),
    Index(usize),
}

/// What strict decoding refuses in a field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FieldProblem {
    Unknown,
    Duplicate,
}

/// The steps in which upstream decodes a custom resource, and so the order of its problems.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Parsing,
    Metadata,
    Pruning,
    EmbeddedMetadata,
}

#[derive(Default)]
pub(super) struct Decoder<'s> {
    path: Vec<Step<'s>>,
    told: HashSet<String>,
    /// Problems that were met, repeated ones too.
    met: usize,
    /// How many zero values may still be filled in.
    room: usize,
    /// Unknown and duplicate fields, in the order of the text.
    pub(super) problems: Vec<(Stage, String)>,
    /// The first value that does not fit its type.
    pub(super) error: Option<String>,
    /// Whether normalizing in place has changed more than the order of fields.
    pub(super) has_changed: bool,
    /// Whether errors are worded as by `runtime.UnstructuredConverter`, not as by the JSON decoder.
    pub(super) is_converter: bool,
}

impl<'s> Decoder<'s> {
    /// For input that has been counted on a meter. What is beyond the limits already was stored by an earlier
    /// release, and may not grow much.
    pub(super) fn new(input: &Meter) -> Self {
        Self { room: limits::VALUES.saturating_sub(input.values()).max(SPARE_VALUES), ..Self::default() }
    }

    /// Counts a zero value that the text did not have.
    pub(super) fn filled(&mut self, zero: Value) -> Value {
        match self.room.checked_sub(limits::steps(&zero)) {
            Some(room) => self.room = room,
            None => drop(self.error.get_or_insert_with(|| LimitError::Values(limits::VALUES).to_string())),
        }
        zero
    }

    pub(super) fn value(&mut self, node: Node, ty: &'s Type) -> Value {
        if self.error.is_some() {
            return Value::Null;
        }
        match (ty, node) {
            (Type::Any, node) => self.any(node),
            (Type::Object(object), Node::Object(fields)) => self.object(fields, object),
            (Type::Object(object), Node::Null) if object.typed => self.filled(zero_object(object)),
            (Type::Map(map), Node::Object(fields)) => self.map(fields, &map.values),
            (Type::List(list), Node::List(items)) => self.list(items, &list.items),
            (Type::Either(either), Node::Object(fields)) => {
                // Upstream decodes these by an `UnmarshalJSON` of their own, which reports no unknown fields.
                let reported = self.problems.len();
                let value = self.object(fields, &either.object);
                self.problems.truncate(reported);
                value
            }
            (Type::Either(either), node) => self.value(node, &either.other),
            (Type::Map(_) | Type::List(_), Node::Null) => Value::Null,
            (Type::Scalar(scalar), node) if self.typed() => self.scalar(node, *scalar, ty),
            (_, node) => {
                // The metadata of a custom resource is checked too.
                if self.typed() || matches!(ty, Type::Object(object) if object.typed) {
                    self.unfit(kind(&node), ty);
                }
                node.into_value()
            }
        }
    }

    /// Whether values are held to their types here: custom resources are validated later.
    fn typed(&self) -> bool {
        let owner = self.path.iter().rev().find_map(|step| match step {
            Step::Field(object, _) => Some(object.typed),
            _ => None,
        });
        owner.unwrap_or_default()
    }

    pub(super) fn at<T>(&mut self, step: Step<'s>, run: impl FnOnce(&mut Self) -> T) -> T {
        self.path.push(step);
        let result = run(self);
        self.path.pop();
        result
    }

    fn list(&mut self, items: Vec<Node>, ty: &'s Type) -> Value {
        let items = items.into_iter().enumerate();
        Value::Array(items.map(|(index, item)| self.at(Step::Index(index), |at| at.item(item, ty))).collect())
    }

    fn map(&mut self, fields: Vec<(String, Node)>, ty: &'s Type) -> Value {
        let mut map = Map::with_capacity(fields.len());
        for (name, node) in fields {
            if map.contains_key(&name) {
                self.problem(FieldProblem::Duplicate, &name);
            }
            let value = self.at(Step::Key(name.clone()), |at| at.item(node, ty));
            map.insert(name, value);
        }
        Value::Object(map)
    }

    /// An item of a list or a map: null is the type's zero.
    pub(super) fn item(&mut self, node: Node, ty: &'s Type) -> Value {
        match node {
            Node::Null if self.error.is_none() && self.typed() => match zero(ty) {
                zero @ Value::Object(_) => self.filled(zero),
                zero => zero,
            },
            node => self.value(node, ty),
        }
    }

    fn any(&mut self, node: Node) -> Value {
        match node {
            Node::List(items) => self.list(items, &Type::Any),
            Node::Object(fields) => self.map(fields, &Type::Any),
            node => node.into_value(),
        }
    }

    fn object(&mut self, fields: Vec<(String, Node)>, object: &'s Object) -> Value {
        if !object.typed {
            return self.untyped(fields, object);
        }
        let mut members = member_buffer(fields.len(), object);
        for (name, node) in fields {
            let Some(at) = object.position(&name) else {
                self.problem(FieldProblem::Unknown, &name);
                continue;
            };
            if let Some(earlier) = members.iter().position(|member| member.0 == at) {
                self.problem(FieldProblem::Duplicate, &name);
                members.swap_remove(earlier);
            }
            let field = &object.fields[at];
            let value = match node {
                Node::Null => Value::Null,
                node => self.at(Step::Field(object, field), |at| at.value(node, &field.ty)),
            };
            members.push((at, name, value));
        }
        Value::Object(self.assemble(members, object))
    }

    /// What Go writes of a struct in which these fields were set.
    pub(super) fn assemble(&mut self, mut members: Vec<Member>, object: &Object) -> Map<String, Value> {
        for &at in &object.always_written {
            if members.iter().all(|member| member.0 != at) {
                members.push((at, object.fields[at].name.clone(), Value::Null));
                self.has_changed = true;
            }
        }
        members.sort_unstable_by_key(|member| member.0);
        let mut map = Map::with_capacity(members.len());
        for (at, name, value) in members {
            let field = &object.fields[at];
            self.has_changed = self.has_changed || !is_written_as_is(field, &value);
            let is_unset = value.is_null();
            if let Some(value) = present(field, Some(value)) {
                map.insert(name, if is_unset { self.filled(value) } else { value });
            }
        }
        map
    }

    /// The object of a custom resource: as it was written, without what is unknown.
    fn untyped(&mut self, fields: Vec<(String, Node)>, object: &'s Object) -> Value {
        let mut map = Map::with_capacity(fields.len());
        let mut pruned = HashSet::new();
        for (name, node) in fields {
            let field = object.field(&name);
            if map.contains_key(&name) || pruned.contains(&name) {
                self.problem(FieldProblem::Duplicate, &name);
            }
            let value = match field {
                Some(field) => self.at(Step::Field(object, field), |at| at.value(node, &field.ty)),
                None if object.open => self.at(Step::Key(name.clone()), |at| at.any(node)),
                None => {
                    self.problem(FieldProblem::Unknown, &name);
                    pruned.insert(name);
                    continue;
                }
            };
            map.insert(name, value);
        }
        Value::Object(map)
    }

    fn scalar(&mut self, node: Node, scalar: Scalar, ty: &'s Type) -> Value {
        match super::scalar::read(node, scalar) {
            Ok(value) => value,
            Err(super::scalar::Unfit::Kind(kind)) => {
                self.unfit(kind, ty);
                Value::Null
            }
            Err(super::scalar::Unfit::As(kind, wanted)) => {
                self.fail(kind, wanted.into());
                Value::Null
            }
            Err(super::scalar::Unfit::Text(error)) => {
                self.error.get_or_insert(error);
                Value::Null
            }
        }
    }

    /// Notes an unknown or duplicate field.
    pub(super) fn problem(&mut self, cause: FieldProblem, name: &str) {
        self.met += 1;
        if self.problems.len() >= limits::CAUSES || self.met > 10 * limits::CAUSES {
            return;
        }
        let mut path = String::new();
        for step in &self.path {
            match step {
                Step::Index(index) => path += &format!("[{index}]"),
                Step::Key(name) | Step::Field(_, Field { name, .. }) => path += &format!(".{}", quoted(name)),
            }
        }
        let path = quoted(format_args!("{path}.{name}"));
        let what = match cause {
            FieldProblem::Unknown => "unknown",
            FieldProblem::Duplicate => "duplicate",
        };
        let problem = format!("{what} field {:?}", path.trim_start_matches('.'));
        if self.told.insert(problem.clone()) {
            self.problems.push((self.stage(cause), problem));
        }
    }

    fn stage(&self, cause: FieldProblem) -> Stage {
        let is_metadata = |step: &Step<'_>| matches!(step, Step::Field(_, Field { ty: Type::Object(object), .. }) if object.typed);
        match (cause, self.path.iter().position(is_metadata)) {
            (FieldProblem::Duplicate, _) => Stage::Parsing,
            (FieldProblem::Unknown, Some(0)) => Stage::Metadata,
            (FieldProblem::Unknown, None) => Stage::Pruning,
            (FieldProblem::Unknown, Some(_)) => Stage::EmbeddedMetadata,
        }
    }

    fn unfit(&mut self, kind: String, ty: &Type) {
        // The type's name is the field's, less the lists and maps that were entered since.
        let entered = self.path.iter().rev().take_while(|step| !matches!(step, Step::Field(..))).count();
        let alias = self.path.iter().rev().find_map(|step| match step {
            Step::Field(_, field) => Some(field),
            _ => None,
        });
        let named = alias.and_then(|field| field.named.clone()).filter(|_| entered == 0);
        let alias = alias.and_then(|field| field.alias.as_deref());
        let wanted = named.unwrap_or_else(|| go_type(ty, alias));
        match conversion_error(&kind, ty, &wanted).filter(|_| self.is_converter) {
            Some(error) => drop(self.error.get_or_insert(error)),
            None => self.fail(kind, wanted),
        }
    }

    fn fail(&mut self, kind: String, wanted: String) {
        let mut fields = self.path.iter().filter_map(|step| match step {
            Step::Field(object, field) => Some((object, field)),
            _ => None,
        });
        let route: Vec<&str> = fields.clone().map(|(_, field)| field.route.as_str()).collect();
        let owner = fields.next_back().map_or("", |(object, _)| object.go_name());
        let owner = owner.rsplit('.').next().unwrap_or_default();
        // Only the metadata of an embedded resource lies that deep within a custom resource.
        let embedded = match self
            .path
            .iter()
            .filter(|step| matches!(step, Step::Field(object, _) if !object.typed))
            .count()
        {
            0 | 1 => String::new(),
            depth => format!("{}: Invalid value: ", route[..depth].join(".")),
        };
        let route = route.join(".");
        self.error.get_or_insert_with(|| {
            format!("{embedded}json: cannot unmarshal {kind} into Go struct field {owner}.{route} of type {wanted}")
        });
    }
}

/// What the unstructured converter says of a value of this [`kind`]; `None` where it leaves the type to JSON.
fn conversion_error(kind: &str, ty: &Type, wanted: &str) -> Option<String> {
    let found = match kind {
        "number" => "int64",
        "array" => "slice",
        "object" => "map",
        other => other,
    };
    Some(match (ty, kind) {
        (Type::Map(_), _) => format!("cannot restore map from {found}"),
        (Type::List(_), _) => format!("cannot restore slice from {found}"),
        (Type::Object(_), _) => format!("cannot restore struct from: {found}"),
        (Type::Scalar(Scalar::String), "number") => format!("cannot convert {found} to {wanted}"),
        (
            Type::Scalar(Scalar::String | Scalar::Bool | Scalar::Int32 | Scalar::Int64),
            "number" | "string" | "bool" | "array" | "object",
        ) => {
            format!("unrecognized type: {}", go_type(ty, None))
        }
        _ => return None,
    })
}

/// What a value is called in errors.
pub(super) fn kind(node: &Node) -> String {
    match node {
        Node::Null => "null",
        Node::Bool(_) => "bool",
        Node::Number(_) => "number",
        Node::String(_) => "string",
        Node::List(_) => "array",
        Node::Object(_) => "object",
    }
    .into()
}

/// What a type is called in errors.
fn go_type(ty: &Type, alias: Option<&str>) -> String {
    match ty {
        Type::Object(object) => object.go_name().into(),
        Type::List(list) => format!("[]{}", go_type(&list.items, alias)),
        Type::Map(map) => format!("map[string]{}", go_type(&map.values, alias)),
        Type::Either(either) => either.object.go_name().into(),
        Type::Any => "interface {}".into(),
        Type::Scalar(scalar) => match scalar {
            Scalar::Bool => alias.unwrap_or("bool"),
            Scalar::Int32 => alias.unwrap_or("int32"),
            Scalar::Int64 => alias.unwrap_or("int64"),
            Scalar::Double => alias.unwrap_or("float64"),
            Scalar::String => alias.unwrap_or("string"),
            Scalar::Bytes => "[]uint8",
            Scalar::Quantity => "resource.Quantity",
            Scalar::Time => "v1.Time",
            Scalar::MicroTime => "v1.MicroTime",
            Scalar::IntOrString => "intstr.IntOrString",
        }
        .into(),
    }
}

/// What is written of a field, if anything.
pub(crate) fn present(field: &Field, value: Option<Value>) -> Option<Value> {
    let value = value.filter(|value| !value.is_null());
    match field.presence {
        Presence::Set => value,
        Presence::Filled => value.filter(|value| !is_zero(value)),
        Presence::Nullable => Some(value.unwrap_or_default()),
        Presence::Always => Some(value.unwrap_or_else(|| zero(&field.ty))),
    }
}

/// Whether [`present`] returns this very value.
pub(crate) fn is_written_as_is(field: &Field, value: &Value) -> bool {
    match field.presence {
        Presence::Set => !value.is_null(),
        Presence::Filled => !is_zero(value),
        Presence::Nullable => true,
        Presence::Always => !value.is_null() || zero(&field.ty).is_null(),
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(value) => value.as_f64() == Some(0.0),
        Value::String(value) => value.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

/// What Go writes of a value that was never set.
pub(crate) fn zero(ty: &Type) -> Value {
    match ty {
        Type::Object(object) if object.typed => zero_object(object),
        Type::Scalar(Scalar::Bool) => false.into(),
        Type::Scalar(Scalar::Int32 | Scalar::Int64 | Scalar::Double | Scalar::IntOrString) => 0.into(),
        Type::Scalar(Scalar::String) => "".into(),
        Type::Scalar(Scalar::Quantity) => "0".into(),
        _ => Value::Null,
    }
}

fn zero_object(object: &Object) -> Value {
    let fields = object.always_written.iter().map(|at| &object.fields[*at]);
    Value::Object(fields.filter_map(|field| Some((field.name.clone(), present(field, None)?))).collect())
}
