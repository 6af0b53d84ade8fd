//! Reads the keywords of an OpenAPI schema that is held as JSON.
//!
//! Upstream: `JSONSchemaProps` in `k8s.io/apiextensions-apiserver/pkg/apis/apiextensions`.

use serde_json::Value;
use skiff_apimachinery::field::Path;

/// A schema, or one of the schemas in it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Node<'a>(pub &'a Value);

impl<'a> Node<'a> {
    /// The value of a keyword, unless it is absent or null.
    pub fn get(self, keyword: &str) -> Option<&'a Value> {
        self.0.get(keyword).filter(|value| !value.is_null())
    }

    /// Whether a keyword is set.
    pub fn has(self, keyword: &str) -> bool {
        self.get(keyword).is_some()
    }

    /// A string keyword.
    pub fn text(self, keyword: &str) -> Option<&'a str> {
        self.get(keyword)?.as_str()
    }

    /// An integer keyword.
    pub fn integer(self, keyword: &str) -> Option<i64> {
        self.get(keyword)?.as_i64()
    }

    /// Whether a boolean keyword is true.
    pub fn flag(self, keyword: &str) -> bool {
        self.get(keyword) == Some(&Value::Bool(true))
    }

    /// A list keyword; empty if absent.
    pub fn list(self, keyword: &str) -> &'a [Value] {
        self.get(keyword).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }

    /// A keyword that lists strings.
    pub fn texts(self, keyword: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.list(keyword).iter().filter_map(Value::as_str)
    }

    /// A keyword that holds one schema.
    pub fn schema(self, keyword: &str) -> Option<Node<'a>> {
        self.get(keyword).filter(|value| value.is_object()).map(Node)
    }

    /// `type`; empty if absent.
    pub fn type_(self) -> &'a str {
        self.text("type").unwrap_or_default()
    }

    /// `x-kubernetes-embedded-resource`.
    pub fn is_embedded_resource(self) -> bool {
        self.flag("x-kubernetes-embedded-resource")
    }

    /// `x-kubernetes-int-or-string`.
    pub fn is_int_or_string(self) -> bool {
        self.flag("x-kubernetes-int-or-string")
    }

    /// `x-kubernetes-preserve-unknown-fields`.
    pub fn preserves_unknown_fields(self) -> bool {
        self.flag("x-kubernetes-preserve-unknown-fields")
    }

    /// `x-kubernetes-list-type`.
    pub fn list_type(self) -> Option<&'a str> {
        self.text("x-kubernetes-list-type")
    }

    /// `x-kubernetes-list-map-keys`.
    pub fn list_map_keys(self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.texts("x-kubernetes-list-map-keys")
    }

    /// `items`, if it is one schema.
    pub fn items(self) -> Option<Node<'a>> {
        self.schema("items")
    }

    /// `additionalProperties`, if it is a schema.
    pub fn additional_properties(self) -> Option<Node<'a>> {
        self.schema("additionalProperties")
    }

    /// `properties`.
    pub fn properties(self) -> impl Iterator<Item = (&'a str, Node<'a>)> + use<'a> {
        let properties = self.get("properties").and_then(Value::as_object).into_iter().flatten();
        properties.map(|(name, schema)| (name.as_str(), Node(schema)))
    }

    /// One of its `properties`.
    pub fn property(self, name: &str) -> Option<Node<'a>> {
        self.get("properties")?.get(name).map(Node)
    }

    /// The schema of an object's field: a property, or else `additionalProperties`.
    pub fn field(self, name: &str) -> Option<Node<'a>> {
        self.property(name).or_else(|| self.additional_properties())
    }

    /// The schemas of `not`, `allOf`, `oneOf` and `anyOf`, with their paths below `path`.
    pub fn junctors(self, path: &Path) -> impl Iterator<Item = (Path, Node<'a>)> {
        let lists =
            ["allOf", "oneOf", "anyOf"].into_iter().flat_map(move |name| path.each(name, self.list(name)));
        let not = self.schema("not").map(|not| (path.child("not"), not));
        not.into_iter().chain(lists.map(|(path, schema)| (path, Node(schema))))
    }

    /// The schema and all schemas in it, in the keywords that CRDs support.
    pub fn descendants(self) -> impl Iterator<Item = Node<'a>> {
        let mut pending = vec![self];
        std::iter::from_fn(move || {
            let node = pending.pop()?;
            let start = pending.len();
            pending.extend(node.items());
            pending
                .extend(["allOf", "anyOf", "oneOf"].into_iter().flat_map(|name| node.list(name)).map(Node));
            pending.extend(node.schema("not"));
            pending.extend(node.properties().map(|(_, property)| property));
            pending.extend(node.additional_properties());
            pending[start..].reverse();
            Some(node)
        })
    }

    /// Calls `visit` with a value, and with each object and list in it that has a schema.
    pub fn walk<'v>(self, value: &'v Value, path: &Path, visit: &mut dyn FnMut(Node<'a>, &'v Value, &Path)) {
        visit(self, value, path);
        let is_container = |value: &Value| value.is_object() || value.is_array();
        for (name, value) in value.as_object().into_iter().flatten().filter(|(_, value)| is_container(value))
        {
            if let Some(property) = self.property(name) {
                property.walk(value, &path.child(name), visit);
            } else if let Some(values) = self.additional_properties() {
                values.walk(value, &path.key(name), visit);
            }
        }
        if let Some((items, schema)) = value.as_array().zip(self.items()) {
            for (index, item) in items.iter().enumerate().filter(|(_, item)| is_container(item)) {
                schema.walk(item, &path.index(index), visit);
            }
        }
    }
}
