//! The namespace, label selector and field selector of a list or watch.
//!
//! Upstream: `storage.SelectionPredicate`.

mod fields;

pub use fields::FieldSelector;
pub(crate) use fields::node_name_field;

use crate::error::Result;
pub use crate::labels::LabelSelector;
use crate::resource::Resource;
use crate::storage::Stored;

/// Both selectors of a request, and its namespace.
#[derive(Debug, Clone, Default)]
pub struct Selector {
    /// Empty for all namespaces.
    pub namespace: String,
    labels: LabelSelector,
    fields: FieldSelector,
}

impl Selector {
    /// Parses the selectors of a request.
    ///
    /// # Errors
    /// 400 if one is malformed or names an unsupported field.
    pub fn new(resource: &Resource, namespace: &str, labels: &str, fields: &str) -> Result<Selector> {
        Ok(Selector {
            namespace: namespace.to_owned(),
            labels: labels.parse()?,
            fields: FieldSelector::parse(fields, resource)?,
        })
    }

    /// Whether an object is selected.
    #[must_use]
    pub fn matches(&self, object: &Stored) -> bool {
        (self.namespace.is_empty() || self.namespace == object.namespace())
            && self.fields.matches(object.fields())
            && self.labels.matches(|key| object.label(key))
    }

    /// Whether both selectors are empty.
    #[must_use]
    pub fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything()
    }

    /// The name that the field selector requires, if any.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.fields.name()
    }

    /// The node that the field selector requires, if any.
    pub(crate) fn node(&self, resource: &Resource) -> Option<&str> {
        self.fields.required(node_name_field(resource)?).filter(|node| !node.is_empty())
    }

    /// The required name or else node, with the index of its field.
    pub(crate) fn indexed_term(&self, resource: &Resource) -> Option<(usize, &str)> {
        self.fields.indexed_term(resource)
    }
}
