//! The paths of selectable fields and of a rule's `fieldPath`: `.spec.size`, `.labels['a.b']`.
//!
//! Upstream: `ValidFieldPath` in `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel`.

use skiff_schema::validate::Node;

/// Why a path names no field of a schema.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::apiextensions) enum Error<'a> {
    #[error("array notation is not allowed")]
    Brackets,
    #[error("unexpected end of JSON path")]
    End,
    #[error("expected [ or . but got: {0}")]
    Unexpected(&'a str),
    #[error("invalid string literal")]
    Literal,
    #[error("does not refer to a valid field")]
    NoField,
}

/// The schema of the field that a path names; `None` for a value of a map that allows anything.
pub(in crate::apiextensions) fn resolve<'s, 'p>(
    schema: Node<'s>,
    mut path: &'p str,
    allows_brackets: bool,
) -> Result<Option<Node<'s>>, Error<'p>> {
    let mut current = Some(schema);
    while !path.is_empty() {
        let name = match token(&mut path)? {
            "." => token(&mut path)?.to_owned(),
            "[" if allows_brackets => bracketed(&mut path).ok_or(Error::Literal)?,
            "[" => return Err(Error::Brackets),
            other => return Err(Error::Unexpected(other)),
        };
        current = match current {
            Some(node) if node.has("properties") => Some(node.property(&name).ok_or(Error::NoField)?),
            Some(node) if node.has("additionalProperties") => node.additional_properties(),
            _ => return Err(Error::NoField),
        };
    }
    Ok(current)
}

/// Takes a delimiter, or the text up to the next one.
fn token<'a>(path: &mut &'a str) -> Result<&'a str, Error<'a>> {
    let token;
    (token, *path) = path.split_at(path.find(['.', '[', ']']).map_or(path.len(), |end| end.max(1)));
    if token.is_empty() { Err(Error::End) } else { Ok(token) }
}

/// Takes `'name']`.
fn bracketed(path: &mut &str) -> Option<String> {
    let (mut characters, mut name) = (path.strip_prefix('\'')?.chars(), String::new());
    loop {
        name.push(match characters.next()? {
            '\'' => break,
            '\\' => {
                let escaped = characters.next()?;
                "abfnrtv'\\"
                    .chars()
                    .zip("\x07\x08\x0c\n\r\t\x0b'\\".chars())
                    .find(|(name, _)| *name == escaped)?
                    .1
            }
            other => other,
        });
    }
    *path = characters.as_str().strip_prefix(']')?;
    Some(name)
}
