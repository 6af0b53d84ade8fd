//! How an object shows to which file it belongs: by the label and annotations that K3s gives its
//! own, so that either finds what the other has made.

use serde_json::Value;
use sha1::{Digest, Sha1};
use skiff_apiserver::error::Result;
use skiff_apiserver::object;

use super::GROUP;

/// The label that all objects of a file have in common.
pub(super) const LABEL: &str = "objectset.rio.cattle.io/hash";
/// Where an `Addon` has the kinds of its objects.
pub(super) const KINDS: &str = "addon.k3s.cattle.io/gvks";
/// Where all of them are.
pub(super) const NAMESPACE: &str = "kube-system";

/// The kinds of objects: `apiVersion` and `kind`.
pub(super) type Kinds = Vec<(String, String)>;

/// The label's value for an `Addon`.
pub(super) fn hash(addon: &str) -> String {
    let digest = Sha1::digest(format!("{GROUP}/v1, Kind=Addon{addon}{NAMESPACE}"));
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Makes an object one of an `Addon`.
pub(super) fn mark(object: &mut Value, addon: &str) -> Result<()> {
    let metadata = object::metadata(object)?;
    let mut add = |field: &str, key: &str, value: String| {
        let entries = metadata.entry(field).or_insert(Value::Null);
        if !entries.is_object() {
            *entries = Value::Object(serde_json::Map::new());
        }
        entries[key] = value.into();
    };
    add("labels", LABEL, hash(addon));
    add("annotations", "objectset.rio.cattle.io/id", String::new());
    add("annotations", "objectset.rio.cattle.io/owner-gvk", format!("{GROUP}/v1, Kind=Addon"));
    add("annotations", "objectset.rio.cattle.io/owner-name", addon.to_owned());
    add("annotations", "objectset.rio.cattle.io/owner-namespace", NAMESPACE.to_owned());
    Ok(())
}

/// Kinds as an annotation has them: `apps/v1, Kind=Deployment;/v1, Kind=Secret`.
pub(super) fn write_kinds(kinds: &Kinds) -> String {
    let write = |(version, kind): &(String, String)| {
        let core = if version.contains('/') { "" } else { "/" };
        format!("{core}{version}, Kind={kind}")
    };
    kinds.iter().map(write).collect::<Vec<_>>().join(";")
}

/// Reads them; what cannot be read is left out.
pub(super) fn read_kinds(text: &str) -> Kinds {
    let kinds = text.split(';').filter_map(|text| text.split_once(", Kind="));
    kinds.map(|(version, kind)| (version.trim_start_matches('/').to_owned(), kind.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_those_of_k3s() {
        // From clusters in the wild.
        assert_eq!(hash("coredns"), "bce283298811743a0386ab510f2f67ef74240c57");
        let kinds =
            vec![("apps/v1".to_owned(), "Deployment".to_owned()), ("v1".to_owned(), "Secret".to_owned())];
        assert_eq!(write_kinds(&kinds), "apps/v1, Kind=Deployment;/v1, Kind=Secret");
        assert_eq!(read_kinds(&write_kinds(&kinds)), kinds);
        assert_eq!(read_kinds(""), Kinds::new());
    }
}
