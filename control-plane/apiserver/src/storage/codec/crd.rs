//! Converts CRDs from `apiextensions.k8s.io/v1beta1`, in which kube-apiserver stores them all: it states once, in
//! `spec`, what all versions of the CRD have in common.
//!
//! Upstream: `k8s.io/apiextensions-apiserver/pkg/apis/apiextensions`, `v1beta1/defaults.go` and `v1/conversion.go`.

use serde_json::{Value, json};

use super::{items, nest, put, take};

/// The fields of `spec` that `v1` has in each version, with their names there.
const SHARED: [(&str, &str); 4] = [
    ("validation", "schema"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

pub(super) fn from_v1beta1(crd: &mut Value) {
    let Some(spec) = crd.get_mut("spec") else { return };
    if let Some(name) = take(spec, "version")
        && items(spec, "/versions").next().is_none()
    {
        put(spec, "versions", json!([{ "name": name, "served": true, "storage": true }]));
    }
    for (shared, own) in SHARED {
        if let Some(value) = take(spec, shared) {
            items(spec, "/versions").for_each(|version| put(version, own, value.clone()));
        }
    }
    for column in items(spec, "/versions").flat_map(|version| items(version, "/additionalPrinterColumns")) {
        if let Some(path) = take(column, "JSONPath") {
            put(column, "jsonPath", path);
        }
    }
    // Pruning was opt-in.
    if spec["preserveUnknownFields"].is_null() {
        put(spec, "preserveUnknownFields", true);
    }
    if let Some(conversion) = spec.get_mut("conversion") {
        const VERSIONS: &str = "conversionReviewVersions";
        if conversion["strategy"] == "Webhook" && conversion[VERSIONS].is_null() {
            put(conversion, VERSIONS, json!(["v1beta1"]));
        }
        nest(conversion, "webhook", &[("webhookClientConfig", "clientConfig"), (VERSIONS, VERSIONS)]);
    }
}
