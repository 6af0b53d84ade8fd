//! What a list or a watch is narrowed to: labels and fields.

mod fields;

pub use fields::FieldSelector;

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
    /// From what a request says.
    ///
    /// # Errors
    /// 400: a selector is none, or names a field that cannot be selected by.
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

    /// Whether nothing but the namespace narrows.
    #[must_use]
    pub fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything()
    }

    /// The one name that can match, where fields say so.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.fields.name()
    }
}
