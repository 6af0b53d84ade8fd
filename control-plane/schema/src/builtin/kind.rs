//! Parses a field's type in `data/kinds.txt`. Upstream: the Go field types in `k8s.io/api`.

use super::Names;
use crate::types::{Either, List, ListKind, Map, Scalar, Type};
use std::sync::Arc;

/// What a field's attributes say about its type.
#[derive(Default)]
pub(super) struct Attributes {
    pub(super) atomic: bool,
    pub(super) set: bool,
    pub(super) keys: Vec<String>,
}

/// Reads a type; the attributes are those of its outermost list or map.
pub(super) fn read(word: &str, attributes: Attributes, names: &Names<'_>) -> Type {
    let (word, wrapped) = word.strip_prefix('(').map_or((word, false), |word| (word, true));
    if let Some(items) = word.strip_prefix('[') {
        let kind = match attributes {
            Attributes { set: true, .. } => ListKind::Set,
            Attributes { keys, .. } if !keys.is_empty() => ListKind::Map(keys),
            _ => ListKind::Atomic,
        };
        return Type::List(Arc::new(List {
            items: read(items, Attributes::default(), names),
            kind,
            wrapped,
        }));
    }
    if let Some(values) = word.strip_prefix('{') {
        let values = read(values, Attributes::default(), names);
        return Type::Map(Arc::new(Map { values, atomic: attributes.atomic }));
    }
    single(word.split(':').next().unwrap_or_default(), names)
}

fn single(word: &str, names: &Names<'_>) -> Type {
    Type::Scalar(match word {
        "bool" => Scalar::Bool,
        "int32" => Scalar::Int32,
        "int64" => Scalar::Int64,
        "float64" => Scalar::Double,
        "string" => Scalar::String,
        "bytes" => Scalar::Bytes,
        "quantity" => Scalar::Quantity,
        "time" => Scalar::Time,
        "microtime" => Scalar::MicroTime,
        "intorstring" => Scalar::IntOrString,
        // Where a schema may stand, its opposite may: everything or nothing, one for each item of
        // a list, names of fields.
        "orbool" => return either(Type::Scalar(Scalar::Bool), (2, 1), names),
        "orarray" => return either(list(single(SCHEMA, names)), (1, 2), names),
        "orstrings" => return either(list(Type::Scalar(Scalar::String)), (1, 2), names),
        _ => return names.get(word).map_or(Type::Any, |object| Type::Object(object.clone())),
    })
}

const SCHEMA: &str = "apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";

fn list(items: Type) -> Type {
    Type::List(Arc::new(List { items, kind: ListKind::Atomic, wrapped: false }))
}

fn either(other: Type, tags: (u32, u32), names: &Names<'_>) -> Type {
    match names.get(SCHEMA) {
        Some(object) => Type::Either(Arc::new(Either { object: object.clone(), other, tags })),
        None => Type::Any,
    }
}
