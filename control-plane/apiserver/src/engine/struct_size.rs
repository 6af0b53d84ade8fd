//! Limits the size of a built-in object's struct. A struct holds every optional field inline, so the three bytes of
//! `{},` in a list of volumes or containers become kilobytes in each component that decodes them.
//!
//! Upstream has no counterpart: Go's optional structs are pointers.

use serde_json::Value;
use skiff_schema::{Schema, Type};

use crate::error::{Error, Result};
use crate::resource::Resource;

/// The fields, set or not, of all list items in a spec, a status or the like. Each takes about 24 bytes.
const MAX_FIELDS: usize = 750_000;

/// Refuses an object with too many list items, unless it was stored with as many.
pub(super) fn check(resource: &Resource, schema: &Schema, new: &Value, live: &Value) -> Result<()> {
    let Type::Object(root) = &schema.root else { return Ok(()) };
    // Custom resources have no struct, and the schemas in a definition are boxed.
    if resource.custom.is_some() || resource.builtin() == "CustomResourceDefinition" {
        return Ok(());
    }
    for field in &root.fields {
        let name = field.name.as_str();
        let count = fields_in_lists(&new[name], &field.ty);
        if count > MAX_FIELDS && count > fields_in_lists(&live[name], &field.ty) {
            return Err(Error::bad_request(format!(
                "the lists in {name} are too long: their items have {count} fields, set or not, and the limit is \
                 {MAX_FIELDS}"
            )));
        }
    }
    Ok(())
}

fn fields_in_lists(value: &Value, ty: &Type) -> usize {
    match (value, ty) {
        (Value::Object(fields), Type::Object(object)) => {
            let nested = fields.iter().filter(|(_, value)| value.is_object() || value.is_array());
            nested.filter_map(|(name, value)| Some(fields_in_lists(value, &object.field(name)?.ty))).sum()
        }
        (Value::Array(items), Type::List(list)) => {
            let nested: usize = items.iter().map(|item| fields_in_lists(item, &list.items)).sum();
            items.len() * list.items.inline_fields() + nested
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::request::Target;
    use crate::resource::Registry;

    #[test]
    fn lists_of_large_structs_are_limited_unless_they_were_stored() {
        let target = Target::builtin(&Registry::builtin(), "", "pods", "a", "p").unwrap();
        let schema = target.schema().unwrap();
        let passes = |new: &Value, live: &Value| check(&target.resource, &schema, new, live).is_ok();
        for list in ["containers", "volumes"] {
            let pod = |count: usize| json!({"spec": {list: vec![json!({}); count]}});
            assert!(passes(&pod(4000), &Value::Null) && !passes(&pod(10_000), &Value::Null), "{list}");
            assert!(passes(&pod(10_000), &pod(10_000)) && !passes(&pod(10_001), &pod(10_000)), "{list}");
        }
        let pod = |count: usize| json!({"spec": {"containers": [{"env": vec![json!({}); count]}]}});
        assert!(passes(&pod(40_000), &Value::Null) && !passes(&pod(50_000), &Value::Null));
    }
}
