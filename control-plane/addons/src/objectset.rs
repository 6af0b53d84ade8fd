//! The label and annotations that tie an object to its Addon. They are K3s's, so that either prunes what the other
//! has applied.
//!
//! Upstream: wrangler's `pkg/apply`.

use serde_json::{Value, json};
use sha1::{Digest, Sha1};

use crate::addon::{API_VERSION, KIND, NAMESPACE};

/// The label that all objects of an Addon share.
pub(crate) const HASH_LABEL: &str = "objectset.rio.cattle.io/hash";
/// With the value `false`, it keeps an object from being pruned.
pub(crate) const PRUNE_LABEL: &str = "objectset.rio.cattle.io/prune";
const OWNER_NAME: &str = "objectset.rio.cattle.io/owner-name";

/// An `apiVersion` and a `kind`.
pub(crate) type Gvk = (String, String);

/// The value of [`HASH_LABEL`] for an Addon.
pub(crate) fn hash(addon: &str) -> String {
    let digest = Sha1::digest(format!("{API_VERSION}, Kind={KIND}{addon}{NAMESPACE}"));
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The Addon that an object is marked with.
pub(crate) fn owner(object: &Value) -> Option<&str> {
    let metadata = &object["metadata"];
    metadata["annotations"][OWNER_NAME].as_str().filter(|name| metadata["labels"][HASH_LABEL] == hash(name))
}

/// Marks an object as an Addon's.
pub(crate) fn set_owner(object: &mut Value, addon: &str) {
    let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) else { return };
    let mut add = |field: &str, key: &str, value: String| {
        let entries = metadata.entry(field).or_insert(Value::Null);
        if !entries.is_object() {
            *entries = json!({});
        }
        entries[key] = value.into();
    };
    add("labels", HASH_LABEL, hash(addon));
    add("annotations", "objectset.rio.cattle.io/id", String::new());
    add("annotations", "objectset.rio.cattle.io/owner-gvk", format!("{API_VERSION}, Kind={KIND}"));
    add("annotations", OWNER_NAME, addon.to_owned());
    add("annotations", "objectset.rio.cattle.io/owner-namespace", NAMESPACE.to_owned());
}

/// Kinds as an Addon's annotation has them: `apps/v1, Kind=Deployment;/v1, Kind=Secret`.
pub(crate) fn format_gvks(gvks: &[Gvk]) -> String {
    let format = |(api_version, kind): &Gvk| {
        let core = if api_version.contains('/') { "" } else { "/" };
        format!("{core}{api_version}, Kind={kind}")
    };
    gvks.iter().map(format).collect::<Vec<_>>().join(";")
}

/// Parses that annotation; invalid entries are left out.
pub(crate) fn parse_gvks(text: &str) -> Vec<Gvk> {
    let gvks = text.split(';').filter_map(|text| text.split_once(", Kind="));
    gvks.map(|(api_version, kind)| (api_version.trim_start_matches('/').to_owned(), kind.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_and_the_annotation_match_those_of_k3s() {
        // From clusters in the wild.
        assert_eq!(hash("coredns"), "bce283298811743a0386ab510f2f67ef74240c57");
        let gvks =
            vec![("apps/v1".to_owned(), "Deployment".to_owned()), ("v1".to_owned(), "Secret".to_owned())];
        assert_eq!(format_gvks(&gvks), "apps/v1, Kind=Deployment;/v1, Kind=Secret");
        assert_eq!(parse_gvks(&format_gvks(&gvks)), gvks);
        assert_eq!(parse_gvks(""), Vec::<Gvk>::new());
    }
}
