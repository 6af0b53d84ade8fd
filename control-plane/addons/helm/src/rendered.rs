//! What a revision of a release has installed, for `skiff history restore`. Upstream: `pkg/release` of Helm.

use serde_json::Value;
use skiff_schema::decode::Document;

use crate::names;
use crate::release::Revision;

/// The label of the revisions that a HelmChart has made.
pub const CHART_REVISION_LABEL: &str = names::CONFIG_HASH;
/// The label of a HelmChart's Jobs, and of what the controller creates for them.
pub const CHART_JOB_LABEL: &str = names::CHART_NAMESPACE;

/// The manifest and the values of a revision.
#[derive(PartialEq)]
pub struct Rendered {
    manifest: String,
    values: Option<Value>,
}

impl Rendered {
    /// From the key `release` of its Secret or ConfigMap; `None` if that is no release.
    pub fn decode(stored: &[u8]) -> Option<Rendered> {
        let revision = Revision::decode(stored).ok()?;
        Some(Rendered { values: revision.values().cloned(), manifest: revision.manifest })
    }

    /// The objects of the manifest.
    pub fn objects(&self) -> Vec<Value> {
        let texts = self.manifest.split(crate::manifest::SEPARATOR);
        let documents = texts.flat_map(|text| Document::parse_all(text).unwrap_or_default());
        let items = |object: Value| object["items"].as_array().cloned().unwrap_or_else(|| vec![object]);
        documents.flat_map(|document| items(document.into_value())).collect()
    }
}
