//! The `ETCDSnapshotFile` object of a snapshot's record, and its CRD. K3s: `pkg/apis/k3s.cattle.io/v1`, and
//! `pkg/etcd/snapshot/types.go`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skiff_apimachinery::validation::dns1123_subdomain;
use skiff_kube::core::ObjectReference;
use skiff_kube::meta::ObjectMeta;

use super::file::{BUCKET, S3Spec, STORAGE, SnapshotError, SnapshotFile, digest};

pub(super) const API_VERSION: &str = "k3s.cattle.io/v1";
pub(super) const KIND: &str = "ETCDSnapshotFile";
/// The longest snapshot name that leaves room for the prefix and the digest.
const MAX_NAME: usize = 240;
/// The longest value of a label.
const MAX_LABEL: usize = 63;

/// The fields of an `ETCDSnapshotFile` that servers set. An absent one is written as null, which removes it in a
/// merge patch.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct EtcdSnapshotFile {
    pub(super) metadata: ObjectMeta,
    pub(super) spec: Spec,
    pub(super) status: Status,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Spec {
    pub(super) snapshot_name: String,
    pub(super) node_name: String,
    location: String,
    s3: Option<S3Spec>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Status {
    /// A quantity: a string or a number.
    size: Value,
    creation_time: Option<String>,
    ready_to_use: bool,
    pub(super) error: Option<SnapshotError>,
}

impl EtcdSnapshotFile {
    pub(super) fn new(file: &SnapshotFile) -> EtcdSnapshotFile {
        // A file that another tool has uploaded names no node.
        let node = if file.spec.node_name.is_empty() { BUCKET } else { &file.spec.node_name };
        let label =
            (file.storage().len() <= MAX_LABEL).then(|| (STORAGE.to_owned(), file.storage().to_owned()));
        EtcdSnapshotFile {
            metadata: ObjectMeta {
                name: Some(generate_name(file, node)),
                labels: Some(BTreeMap::from_iter(label)),
                ..ObjectMeta::default()
            },
            spec: Spec {
                snapshot_name: file.spec.snapshot_name.clone(),
                node_name: node.to_owned(),
                location: file.spec.location.clone(),
                s3: file.s3(),
            },
            status: Status {
                size: file.status.size.as_str().into(),
                creation_time: Some(file.status.creation_time.clone()),
                ready_to_use: file.status.ready_to_use,
                error: file.status.error.clone(),
            },
        }
    }

    pub(super) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    /// Whether it has all that `desired` has; users may add labels.
    pub(super) fn matches(&self, desired: &EtcdSnapshotFile) -> bool {
        let has_label =
            |(key, value)| self.metadata.labels.as_ref().and_then(|all| all.get(key)) == Some(value);
        (&self.spec, &self.status) == (&desired.spec, &desired.status)
            && desired.metadata.labels.iter().flatten().all(has_label)
    }

    /// The body of a create, or of a merge patch.
    pub(super) fn to_json(&self) -> Value {
        json!({
            "apiVersion": API_VERSION, "kind": KIND, "metadata": self.metadata, "spec": self.spec, "status": self.status,
        })
    }

    pub(super) fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some(API_VERSION.to_owned()),
            kind: Some(KIND.to_owned()),
            name: self.metadata.name.clone(),
            uid: self.metadata.uid.clone(),
            resource_version: self.metadata.resource_version.clone(),
            ..ObjectReference::default()
        }
    }
}

/// K3s: `GenerateName`.
fn generate_name(file: &SnapshotFile, node: &str) -> String {
    let mut name = file.spec.snapshot_name.to_ascii_lowercase();
    if name.len() > MAX_NAME || !dns1123_subdomain(&name).is_empty() {
        let created = chrono::DateTime::parse_from_rfc3339(&file.status.creation_time);
        let extension = if name.ends_with(".zip") { ".zip" } else { "" };
        let host = node.split(|c: char| !c.is_ascii_alphanumeric() && c != '-').next().unwrap_or_default();
        let seconds = created.map_or(0, |time| time.timestamp());
        name = format!("etcd-snapshot-{host:.MAX_LABEL$}-{seconds}{extension}").to_ascii_lowercase();
    }
    let storage = if file.is_in_bucket() { BUCKET } else { "local" };
    format!("{storage}-{name}-{}", digest(node, &file.spec.location))
}

/// The CRD. As in K3s, status is no subresource.
pub(super) fn crd() -> Value {
    let field = |kind: &str, description: &str| json!({ "type": kind, "description": description });
    let time =
        |description: &str| json!({ "type": "string", "format": "date-time", "description": description });
    let object = |description: &str, properties: Value| json!({ "type": "object", "description": description, "properties": properties });
    let s3 = json!({
        "endpoint": field("string", "The endpoint, as host or host:port."),
        "endpointCA": field("string", "The path of the endpoint's CA bundle on the server."),
        "skipSSLVerify": field("boolean", "Whether the endpoint's certificate goes unverified."),
        "bucket": field("string", "The bucket."),
        "bucketLookup": field("string", "The addressing style: auto, dns or path."),
        "region": field("string", "The bucket's region."),
        "prefix": field("string", "The folder in the bucket."),
        "insecure": field("boolean", "Whether the endpoint is reached without TLS."),
    });
    let spec = json!({
        "snapshotName": field("string", "The file's name, as skiff etcd-snapshot takes it."),
        "nodeName": field("string", "The server that took the snapshot."),
        "location": field("string", "A file:// or s3:// URL; empty if the snapshot failed."),
        "metadata": {
            "type": "object", "additionalProperties": { "type": "string" },
            "description": "Extra metadata that K3s has recorded.",
        },
        "s3": object("Set for a snapshot in S3.", s3),
    });
    let error = json!({ "time": time("When it failed."), "message": field("string", "The cause.") });
    let status = json!({
        "size": { "x-kubernetes-int-or-string": true, "description": "The file's size in bytes." },
        "creationTime": time("When the snapshot was taken."),
        "readyToUse": field("boolean", "Whether it can be restored."),
        "error": object("Set if the snapshot failed.", error),
    });
    let properties =
        json!({ "spec": object("Where the file is.", spec), "status": object("Its state.", status) });
    let columns = [
        ("SnapshotName", "string", ".spec.snapshotName"),
        ("Node", "string", ".spec.nodeName"),
        ("Location", "string", ".spec.location"),
        ("Size", "string", ".status.size"),
        ("CreationTime", "string", ".status.creationTime"),
    ];
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": { "name": "etcdsnapshotfiles.k3s.cattle.io" },
        "spec": {
            "group": "k3s.cattle.io",
            "scope": "Cluster",
            "names": {
                "kind": KIND, "listKind": "ETCDSnapshotFileList",
                "plural": "etcdsnapshotfiles", "singular": "etcdsnapshotfile",
            },
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": { "openAPIV3Schema": object("One copy of a datastore snapshot.", properties) },
                "additionalPrinterColumns":
                    columns.map(|(name, kind, path)| json!({ "name": name, "type": kind, "jsonPath": path })),
            }],
        },
    })
}

#[cfg(test)]
mod tests {
    use skiff_backup::Kind;

    use super::*;

    #[test]
    fn names_are_those_of_k3s() {
        let name = |snapshot: &str| {
            let mut file = SnapshotFile::failed("s1.example", snapshot, Kind::OnDemand, 7000, "");
            file.spec.location = "file:///x".to_owned();
            EtcdSnapshotFile::new(&file).name().to_owned()
        };
        // The digest is the start of `printf s1.examplefile:///x | sha256sum`.
        assert_eq!(name("Mine-s1-7.zip"), "local-mine-s1-7.zip-f7087a");
        assert_eq!(name("my_own-s1-7.zip"), "local-etcd-snapshot-s1-7.zip-f7087a");
        assert_eq!(name(&"a".repeat(241)), "local-etcd-snapshot-s1-7-f7087a");
    }
}
