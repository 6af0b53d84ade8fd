//! Field selectors: `status.phase!=Running,spec.nodeName=a`.
//!
//! Upstream: `k8s.io/apimachinery/pkg/fields`.

use skiff_apimachinery::selector::fields;

use crate::error::{Error, Result};
use crate::resource::Resource;

/// The indexes of name and namespace among an object's selectable fields.
const NAME: usize = 0;

/// A parsed field selector; its terms refer to the resource's selectable fields by index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldSelector(Vec<Term>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Term {
    field: usize,
    value: String,
    equal: bool,
}

impl FieldSelector {
    /// Parses a field selector for a resource.
    ///
    /// # Errors
    /// 400 if it is malformed or names an unsupported field.
    pub fn parse(text: &str, resource: &Resource) -> Result<FieldSelector> {
        let mut terms = Vec::new();
        for fields::Term { field, value, equal } in fields::parse(text)? {
            let field = index_of(field, resource).ok_or_else(|| {
                Error::bad_request(match resource.fields.is_empty() && resource.custom.is_none() {
                    true => format!("{field:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\""),
                    false => format!("field label not supported: {field}"),
                })
            })?;
            terms.push(Term { field, value, equal });
        }
        Ok(FieldSelector(terms))
    }

    /// Whether the values of the selectable fields match.
    #[must_use]
    pub fn matches(&self, fields: &[Box<str>]) -> bool {
        let value = |term: &Term| fields.get(term.field).map_or("", |value| value);
        self.0.iter().all(|term| (value(term) == term.value) == term.equal)
    }

    /// The values that a selector requires `field` to equal, whatever the resource; `None` if it is malformed.
    pub(crate) fn required_values(text: &str, field: &str) -> Option<Vec<String>> {
        let terms = fields::parse(text).ok()?.into_iter();
        Some(terms.filter(|term| term.equal && term.field == field).map(|term| term.value).collect())
    }

    pub(super) fn is_everything(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn name(&self) -> Option<&str> {
        self.required(NAME)
    }

    pub(super) fn required(&self, field: usize) -> Option<&str> {
        self.0.iter().find(|term| term.field == field && term.equal).map(|term| term.value.as_str())
    }

    pub(super) fn indexed_term(&self, resource: &Resource) -> Option<(usize, &str)> {
        let mut indexed = [NAME].into_iter().chain(node_name_field(resource));
        indexed.find_map(|field| Some((field, self.required(field)?)))
    }
}

/// The index of `spec.nodeName` among a resource's selectable fields.
pub(crate) fn node_name_field(resource: &Resource) -> Option<usize> {
    index_of("spec.nodeName", resource)
}

/// Name and namespace come first, as [`crate::storage::Stored`] has them.
fn index_of(field: &str, resource: &Resource) -> Option<usize> {
    match field {
        "metadata.name" => Some(NAME),
        "metadata.namespace"
            if resource.namespaced || resource.fields.is_empty() && resource.custom.is_none() =>
        {
            Some(NAME + 1)
        }
        _ => resource.fields.iter().position(|known| known.name == field).map(|index| index + 2),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::Registry;

    #[test]
    fn terms_name_known_fields_and_may_be_escaped() {
        let registry = Registry::builtin();
        let pods = registry.get("", "v1", "pods").unwrap();
        let fields: Vec<Box<str>> =
            ["p", "ns", "node,1", "", "", "", "false", "Running"].map(Into::into).into();
        let matches = |text: &str| FieldSelector::parse(text, pods).map(|selector| selector.matches(&fields));
        assert_eq!(matches("metadata.name=p,status.phase!=Failed"), Ok(true));
        assert_eq!(matches("spec.nodeName==node\\,1"), Ok(true));
        assert_eq!(matches("metadata.namespace!=ns"), Ok(false));
        assert_eq!(matches(""), Ok(true));
        for wrong in ["spec.color=red", "metadata.name", "metadata.name=a=b", "metadata.name=a\\b"] {
            assert_eq!(matches(wrong).unwrap_err().code(), 400, "{wrong}");
        }
    }
}
