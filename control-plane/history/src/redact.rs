//! Hides the values of Secrets. Upstream: `Masker` of `kubectl diff`.

use serde_json::{Map, Value};

/// Annotations too, since kubectl and other tools keep a copy of the applied object there.
const FIELDS: [&str; 3] = ["/data", "/stringData", "/metadata/annotations"];

/// Masks two versions of a Secret, so that they differ where their values do. Other kinds are left alone. A mask is
/// not valid base64, so applying the result cannot overwrite a Secret's data.
pub fn hide_secrets(mut before: Option<&mut Value>, mut after: Option<&mut Value>) {
    for pointer in FIELDS {
        let (mut no_old, mut no_new) = (Map::new(), Map::new());
        let old = values(before.as_deref_mut(), pointer).unwrap_or(&mut no_old);
        let new = values(after.as_deref_mut(), pointer).unwrap_or(&mut no_new);
        let changed = old.iter().filter(|(key, value)| new.get(*key).is_some_and(|other| other != *value));
        let changed: std::collections::BTreeSet<String> = changed.map(|(key, _)| key.clone()).collect();
        for (side, mask) in [(old, "*** (before)"), (new, "*** (after)")] {
            for (key, value) in side {
                *value = Value::from(if changed.contains(key) { mask } else { "***" });
            }
        }
    }
}

fn values<'a>(object: Option<&'a mut Value>, pointer: &str) -> Option<&'a mut Map<String, Value>> {
    let secret = object.filter(|object| object["kind"] == "Secret" && object["apiVersion"] == "v1")?;
    secret.pointer_mut(pointer)?.as_object_mut()
}
