//! Parses a struct's fields in `data/kinds.txt`. Upstream: the Go structs in `k8s.io/api`.

use super::{GRANULAR, Names, kind};
use crate::types::{Field, Part, Presence, Strategy, Type};

/// Reads the lines of an object's fields: the fields, and what they are in protobuf.
pub(super) fn read(lines: &str, names: &Names<'_>) -> (Vec<Field>, Vec<Part>) {
    let mut fields = Vec::new();
    let mut lines = lines.lines().filter(|line| !line.is_empty()).peekable();
    let message = parts(&mut lines, 0, "", names, &mut fields);
    (fields, message)
}

fn parts<'a>(
    lines: &mut std::iter::Peekable<impl Iterator<Item = &'a str>>,
    depth: usize,
    route: &str,
    names: &Names<'_>,
    fields: &mut Vec<Field>,
) -> Vec<Part> {
    let mut parts = Vec::new();
    while let Some(line) = lines.next_if(|line| line.len() - line.trim_start().len() == depth) {
        let mut words = line.trim_start().split(' ');
        let tag = words.next().and_then(|tag| tag.parse().ok()).unwrap_or_default();
        let name = words.next().unwrap_or_default();
        let part = match name.strip_prefix('+') {
            Some(embedded) => {
                let route = format!("{route}{embedded}.");
                Part::Embedded(tag, self::parts(lines, depth + 1, &route, names, fields))
            }
            None => {
                fields.push(field(name, route, words, names));
                Part::Field(tag, fields.len() - 1)
            }
        };
        // Without a number it is in JSON alone.
        if tag != 0 {
            parts.push(part);
        }
    }
    parts.sort_by_key(Part::tag);
    parts
}

fn field<'a>(name: &str, route: &str, mut words: impl Iterator<Item = &'a str>, names: &Names<'_>) -> Field {
    let word = words.next().unwrap_or_default();
    let (sign, word) = word.split_at(1.min(word.len()));
    let mut field = Field {
        name: name.into(),
        ty: Type::Any,
        presence: match sign {
            "*" => Presence::Set,
            "?" => Presence::Filled,
            "&" => Presence::Nullable,
            _ => Presence::Always,
        },
        required: false,
        default: None,
        nullable: false,
        patch: Strategy::default(),
        patch_replaces: false,
        route: format!("{route}{name}"),
        alias: word.split_once(':').map(|(_, alias)| alias.into()),
        named: None,
    };
    let (mut attributes, mut word) = (kind::Attributes::default(), word.to_owned());
    for attribute in words {
        let (name, value) =
            attribute.split_once('=').map_or((attribute, None), |(name, value)| (name, Some(value)));
        match name {
            "granular" => word.push_str(GRANULAR),
            "required" => field.required = true,
            "replace" => field.patch_replaces = true,
            "retain" => field.patch.retain_keys = true,
            "merge" => (field.patch.merge, field.patch.key) = (true, value.map(Into::into)),
            "default" => field.default = value.and_then(|value| serde_json::from_str(value).ok()),
            "named" => field.named = value.map(Into::into),
            "atomic" => attributes.atomic = true,
            "set" => attributes.set = true,
            "keys" => attributes.keys = value.unwrap_or_default().split(',').map(Into::into).collect(),
            _ => {}
        }
    }
    field.ty = kind::read(&word, attributes, names);
    field
}
