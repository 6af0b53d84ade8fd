//! Correlates the old and new elements of a list in an update. Upstream: `k8s.io/apiserver/pkg/cel/common`
//! (`MapList`).

use serde_json::{Map, Value};
use std::collections::HashMap;

/// The elements of a list by what identifies them.
#[derive(Debug)]
pub struct Elements<'a> {
    /// The fields that do; none where an element is known by all of itself.
    keys: Vec<&'a str>,
    elements: HashMap<Vec<Option<&'a Value>>, &'a Value>,
}

impl<'a> Elements<'a> {
    /// Those of a list of type `map`, by the keys that its schema names. None for other lists.
    pub fn by_keys(list: &'a Value, schema: &'a Map<String, Value>) -> Option<Self> {
        let keys = schema.get("x-kubernetes-list-map-keys")?.as_array()?;
        Some(Self::new(list.as_array()?, keys.iter().filter_map(Value::as_str).collect()))
    }

    /// Those of a list of type `set`.
    pub fn by_value(list: &'a Value) -> Option<Self> {
        Some(Self::new(list.as_array()?, Vec::new()))
    }

    fn new(list: &'a [Value], keys: Vec<&'a str>) -> Self {
        let mut elements = HashMap::with_capacity(list.len());
        for element in list {
            // The first one counts.
            elements.entry(identity(&keys, element)).or_insert(element);
        }
        Self { keys, elements }
    }

    /// The one that is identified as another one is.
    pub fn like(&self, element: &Value) -> Option<&'a Value> {
        self.elements.get(&identity(&self.keys, element)).copied()
    }
}

fn identity<'v>(keys: &[&str], element: &'v Value) -> Vec<Option<&'v Value>> {
    match keys {
        [] => vec![Some(element)],
        keys => keys.iter().map(|key| element.get(key)).collect(),
    }
}
