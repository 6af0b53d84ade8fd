//! Schemas of the built-in kinds, loaded from `data/kinds.txt`, which `generate` writes. Upstream: the
//! types in `k8s.io/api`.
//!
//! A line that starts with `kind` gives a group (`-` for core, `*` for any), a version, a kind and its
//! type. Every other block is a type: its name without `io.k8s.`, then one line per field with the protobuf
//! field number, the name, when it is serialized, its type, and attributes. A `+` before the name marks an
//! embedded struct: the indented fields below it are inlined in JSON, and form a nested message in
//! protobuf.
//!
//! | marker | when the field is serialized |
//! |---|---|
//! | `*` | if set |
//! | `?` | if neither zero nor empty |
//! | `!` | always |
//! | `&` | always, as null if unset |
//!
//! As a type prefix, `[` means a list, `{` a map, and `(` a protobuf wrapper message.

mod kind;
mod object;

use crate::types::{Object, ObjectRef};
use crate::{Gvk, Schema};
use std::collections::HashMap;
use std::sync::Arc;

const DATA: &str = include_str!("../../data/kinds.txt");
const GRANULAR: &str = " granular";

/// All types by their names without `io.k8s.`.
pub(crate) type Names<'a> = HashMap<&'a str, ObjectRef>;

/// Reads the data. Kinds of the group `*` come with that group and version.
pub(crate) fn load() -> Vec<Arc<Schema>> {
    let blocks: Vec<&str> = DATA.split("\n\n").collect();
    let mut names = Names::new();
    for block in &blocks[1..] {
        names.insert(block.split([' ', '\n']).next().unwrap_or_default(), ObjectRef::named());
    }
    // A field may make an atomic type granular. Its line then ends in the name of that variant.
    let variants =
        DATA.lines().filter(|line| line.ends_with(GRANULAR)).filter_map(|line| line.split_once('*'));
    let variants: Vec<&str> = variants.map(|(_, variant)| variant).collect();
    names.extend(variants.iter().map(|variant| (*variant, ObjectRef::named())));
    for block in &blocks[1..] {
        let (head, fields) = block.split_once('\n').unwrap_or((block, ""));
        let (name, atomic) = head.split_once(' ').unwrap_or((head, ""));
        let (fields, message) = object::read(fields, &names);
        let object = Object::new(format!("io.k8s.{name}"), fields, message);
        for variant in variants.iter().filter(|variant| variant.strip_suffix(GRANULAR) == Some(name)) {
            names[variant].fill(Object { typed: true, ..object.clone() });
        }
        names[name].fill(Object { atomic: atomic == "atomic", typed: true, ..object });
    }
    blocks[0].lines().filter_map(|line| schema(line, &names)).collect()
}

fn schema(line: &str, names: &Names<'_>) -> Option<Arc<Schema>> {
    let mut words = line.strip_prefix("kind ")?.split(' ');
    let (group, version, kind, name) = (words.next()?, words.next()?, words.next()?, words.next()?);
    let gvk = Gvk::new(if group == "-" { "" } else { group }, version, kind);
    Some(Arc::new(Schema {
        gvk,
        root: crate::Type::Object(names.get(name)?.clone()),
        source: None,
        list_kind: None,
    }))
}

#[cfg(test)]
mod tests;
