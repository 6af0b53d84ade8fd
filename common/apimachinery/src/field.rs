//! Field paths, and the errors that validation finds at them.
//!
//! Upstream: `k8s.io/apimachinery/pkg/util/validation/field`.

use std::fmt::{self, Display};

use serde::Serialize;

use crate::limits::{self, quoted, truncated};

/// The path of a field: `spec.containers[0].name`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Path(String);

impl Path {
    /// The path of a top-level field.
    pub fn new(name: &str) -> Path {
        Path(name.to_owned())
    }

    /// The path of one of its fields.
    #[must_use]
    pub fn child(&self, name: &str) -> Path {
        self.then(&[if self.0.is_empty() { "" } else { "." }, name])
    }

    /// The path of one of its list items.
    #[must_use]
    pub fn index(&self, index: usize) -> Path {
        self.then(&["[", &index.to_string(), "]"])
    }

    /// The path of one of its map entries.
    #[must_use]
    pub fn key(&self, key: &str) -> Path {
        self.then(&["[", key, "]"])
    }

    /// Appends parts, but little more than errors quote: a path is copied for every field below it.
    fn then(&self, parts: &[&str]) -> Path {
        let added: usize = parts.iter().map(|part| part.len()).sum();
        let mut path = String::with_capacity(self.0.len() + added.min(limits::QUOTE_BYTES));
        path.push_str(&self.0);
        for part in parts {
            let room = (limits::QUOTE_BYTES + 4).saturating_sub(path.len());
            path.push_str(&part[..part.floor_char_boundary(room)]);
        }
        Path(path)
    }

    /// The items of the optional list in its field `name`, each with its path.
    pub fn items<'a, T>(
        &self,
        name: &str,
        list: &'a Option<Vec<T>>,
    ) -> impl Iterator<Item = (Path, &'a T)> + use<'a, T> {
        self.each(name, list.as_deref().unwrap_or_default())
    }

    /// The items of the list in its field `name`, each with its path.
    pub fn each<'a, T>(&self, name: &str, list: &'a [T]) -> impl Iterator<Item = (Path, &'a T)> + use<'a, T> {
        let path = if list.is_empty() { Path::default() } else { self.child(name) };
        list.iter().enumerate().map(move |(index, item)| (path.index(index), item))
    }
}

impl Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// What is wrong with a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorType {
    /// It refers to something that does not exist.
    NotFound,
    /// It is missing or empty.
    Required,
    /// It repeats a value that must be unique.
    Duplicate,
    /// Its value is malformed or out of range.
    Invalid,
    /// Its value has the wrong type.
    TypeInvalid,
    /// Its value is not one of an enumeration.
    NotSupported,
    /// It may not be set under these conditions.
    Forbidden,
    /// Its string is too long.
    TooLong,
    /// Its string is too short.
    TooShort,
    /// Its list has too many items.
    TooMany,
    /// Its list has too few items.
    TooFew,
    /// It could not be validated.
    Internal,
}

impl ErrorType {
    /// The `reason` of its cause in a Status.
    pub fn reason(self) -> &'static str {
        self.names().0
    }

    fn names(self) -> (&'static str, &'static str) {
        match self {
            ErrorType::NotFound => ("FieldValueNotFound", "Not found"),
            ErrorType::Required => ("FieldValueRequired", "Required value"),
            ErrorType::Duplicate => ("FieldValueDuplicate", "Duplicate value"),
            ErrorType::Invalid => ("FieldValueInvalid", "Invalid value"),
            ErrorType::TypeInvalid => ("FieldValueTypeInvalid", "Invalid value"),
            ErrorType::NotSupported => ("FieldValueNotSupported", "Unsupported value"),
            ErrorType::Forbidden => ("FieldValueForbidden", "Forbidden"),
            ErrorType::TooLong => ("FieldValueTooLong", "Too long"),
            ErrorType::TooShort => ("FieldValueTooShort", "Too short"),
            ErrorType::TooMany => ("FieldValueTooMany", "Too many"),
            ErrorType::TooFew => ("FieldValueTooFew", "Too few"),
            ErrorType::Internal => ("InternalError", "Internal error"),
        }
    }
}

/// One error of one field.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Error {
    /// What is wrong.
    pub kind: ErrorType,
    /// The field's path.
    pub field: String,
    /// The field's value as JSON, where the message shows it.
    pub value: Option<String>,
    /// The rule that it breaks; may be empty.
    pub detail: String,
}

impl Error {
    /// The message without the field: `Invalid value: "x": must be ...`.
    pub fn body(&self) -> String {
        let detail = Some(self.detail.as_str()).filter(|detail| !detail.is_empty());
        let parts = [Some(self.kind.names().1), self.value.as_deref(), detail];
        parts.into_iter().flatten().collect::<Vec<_>>().join(": ")
    }
}

impl Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.body())
    }
}

impl std::error::Error for Error {}

/// The errors of one object, at most [`limits::FIELD_ERRORS`]. A path is a [`Path`] or a string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorList(Vec<Error>);

impl ErrorList {
    /// Adds an error that shows no value.
    pub fn add(&mut self, kind: ErrorType, path: impl Display, detail: impl Display) {
        self.push(kind, &path, &|| None, &detail);
    }

    /// Adds an error that shows a value.
    pub fn add_with_value(
        &mut self,
        kind: ErrorType,
        path: impl Display,
        value: impl Serialize,
        detail: impl Display,
    ) {
        self.push(kind, &path, &|| serde_json::to_string(&value).ok(), &detail);
    }

    fn push(
        &mut self,
        kind: ErrorType,
        path: &dyn Display,
        value: &dyn Fn() -> Option<String>,
        detail: &dyn Display,
    ) {
        if !self.is_full() {
            let (field, detail) = (quoted(path), truncated(detail, limits::CAUSE_BYTES));
            self.0.push(Error { kind, field, value: value().map(quoted), detail });
        }
    }

    /// The field is missing or empty.
    pub fn required(&mut self, path: impl Display, detail: impl Display) {
        self.add(ErrorType::Required, path, detail);
    }

    /// The field may not be set.
    pub fn forbidden(&mut self, path: impl Display, detail: impl Display) {
        self.add(ErrorType::Forbidden, path, detail);
    }

    /// The value is malformed or out of range.
    pub fn invalid(&mut self, path: impl Display, value: impl Serialize, detail: impl Display) {
        self.add_with_value(ErrorType::Invalid, path, value, detail);
    }

    /// One `Invalid` error for each problem that a function of [`crate::validation`] found.
    pub fn invalid_each(&mut self, path: impl Display, value: impl Serialize, problems: Vec<String>) {
        problems.iter().for_each(|problem| self.invalid(&path, &value, problem));
    }

    /// The value occurs twice.
    pub fn duplicate(&mut self, path: impl Display, value: impl Serialize) {
        self.add_with_value(ErrorType::Duplicate, path, value, "");
    }

    /// The value refers to nothing.
    pub fn not_found(&mut self, path: impl Display, value: impl Serialize) {
        self.add_with_value(ErrorType::NotFound, path, value, "");
    }

    /// The value is none of `supported`.
    pub fn not_supported(&mut self, path: impl Display, value: impl Serialize, supported: &[&str]) {
        self.add_with_value(ErrorType::NotSupported, path, value, supported_values(supported));
    }

    /// The string has more than `max` bytes.
    pub fn too_long(&mut self, path: impl Display, max: usize) {
        self.add(ErrorType::TooLong, path, format_args!("may not be more than {}", counted(max, "byte")));
    }

    /// The list has more than `max` items.
    pub fn too_many(&mut self, path: impl Display, actual: usize, max: usize) {
        self.add_with_value(
            ErrorType::TooMany,
            path,
            actual,
            format!("must have at most {}", counted(max, "item")),
        );
    }

    /// Adds `NotSupported` unless the value is one of `supported`.
    pub fn one_of(&mut self, path: impl Display, value: &str, supported: &[&str]) {
        if !supported.contains(&value) {
            self.not_supported(path, value, supported);
        }
    }

    /// Adds `Required` if the value is empty, or else is [`ErrorList::one_of`].
    pub fn required_one_of(&mut self, path: impl Display, value: &str, supported: &[&str]) {
        match value {
            "" => self.required(path, ""),
            value => self.one_of(path, value, supported),
        }
    }

    /// Adds `Required` if the value is empty, or else an `Invalid` error for each problem that `check` finds.
    pub fn required_valid(&mut self, path: impl Display, value: &str, check: fn(&str) -> Vec<String>) {
        match value {
            "" => self.required(path, ""),
            value => self.invalid_each(path, value, check(value)),
        }
    }

    /// Adds `Invalid` if the number is negative. Upstream: `ValidateNonnegativeField`.
    pub fn nonnegative(&mut self, path: impl Display, value: impl Into<i64>) {
        let value = value.into();
        if value < 0 {
            self.invalid(path, value, "must be greater than or equal to 0");
        }
    }

    /// Adds `Invalid` if the value changed. Upstream: `ValidateImmutableField`.
    pub fn immutable<T: PartialEq + Serialize + ?Sized>(&mut self, path: impl Display, new: &T, old: &T) {
        if new != old {
            self.invalid(path, new, "field is immutable");
        }
    }

    /// Whether further errors are dropped.
    pub fn is_full(&self) -> bool {
        self.0.len() >= limits::FIELD_ERRORS
    }

    /// Keeps the errors for which `keep` is true.
    pub fn retain(&mut self, keep: impl FnMut(&Error) -> bool) {
        self.0.retain(keep);
    }
}

fn supported_values(values: &[&str]) -> String {
    let values: Vec<String> = values.iter().map(|value| format!("{value:?}")).collect();
    if values.is_empty() { String::new() } else { format!("supported values: {}", values.join(", ")) }
}

fn counted(count: usize, unit: &str) -> String {
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

impl std::ops::Deref for ErrorList {
    type Target = [Error];

    fn deref(&self) -> &[Error] {
        &self.0
    }
}

impl Extend<Error> for ErrorList {
    fn extend<I: IntoIterator<Item = Error>>(&mut self, errors: I) {
        let room = limits::FIELD_ERRORS.saturating_sub(self.0.len());
        self.0.extend(errors.into_iter().take(room));
    }
}

impl IntoIterator for ErrorList {
    type Item = Error;
    type IntoIter = std::vec::IntoIter<Error>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_read_as_upstreams() {
        let (path, mut errors) = (Path::new("spec").child("ports").index(0), ErrorList::default());
        errors.required(path.child("name"), "");
        errors.one_of(path.child("protocol"), "tcp", &["TCP", "UDP"]);
        errors.nonnegative(Path::new("limits").key("cpu"), -1);
        errors.immutable("type", &Some(vec!["a"]), &None);
        errors.too_many("items", 2, 1);
        let shown: Vec<String> = errors.iter().map(Error::to_string).collect();
        let expected = [
            "spec.ports[0].name: Required value",
            r#"spec.ports[0].protocol: Unsupported value: "tcp": supported values: "TCP", "UDP""#,
            "limits[cpu]: Invalid value: -1: must be greater than or equal to 0",
            r#"type: Invalid value: ["a"]: field is immutable"#,
            "items: Too many: 2: must have at most 1 item",
        ];
        assert_eq!(shown, expected);
    }

    #[test]
    fn the_list_and_its_values_are_bounded() {
        let (long, mut errors) = ("x".repeat(10 * limits::QUOTE_BYTES), ErrorList::default());
        (0..=limits::FIELD_ERRORS).for_each(|_| errors.duplicate("name", &long));
        assert_eq!(errors.len(), limits::FIELD_ERRORS);
        assert!(Path::new("a").child(&long).key(&long).index(0).to_string().len() < 2 * limits::QUOTE_BYTES);
        assert_eq!(errors[0].value.as_ref().map(String::len), Some(limits::QUOTE_BYTES));
    }
}
