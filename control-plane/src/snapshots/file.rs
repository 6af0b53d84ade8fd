//! A snapshot's record: K3s's `ETCDSnapshotFile`, extended with the revision and the kind of snapshot.

use std::collections::BTreeMap;

use chrono::{DateTime, SecondsFormat, Utc};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use skiff_backup::{Entry, Info, Kind, Origin};

use super::S3;
use super::retention::is_full;

/// K3s's label: the node whose directory has the file, or [`BUCKET`].
pub(super) const STORAGE: &str = "etcd.k3s.cattle.io/snapshot-storage-node";
/// K3s's annotation: the hash of the token that decrypts the snapshot's bootstrap data.
const TOKEN: &str = "etcd.k3s.cattle.io/snapshot-token-hash";
/// The annotation that holds an [`S3Spec`] as JSON.
const S3_SPEC: &str = "skiff/snapshot-s3";
/// The annotations of its origin. Output has the token's hash as [`SHOWN_TOKEN`].
const CLUSTER: &str = "skiff/cluster-id";
const EPOCH: &str = "skiff/cluster-epoch";
const SHOWN_TOKEN: &str = "skiff/token-hash";
/// Set if it is of another cluster than the one that lists it.
const FOREIGN: &str = "skiff/other-cluster";
/// Set if it was not read back after it was written.
const UNVERIFIED: &str = "skiff/unverified";
/// Only in output: the times to which it and its increments restore.
const FROM: &str = "skiff/restorable-from";
const UNTIL: &str = "skiff/restorable-until";
/// The storage node label of snapshots in S3.
pub(super) const BUCKET: &str = "s3";

/// One copy of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// Its name, labels and annotations.
    pub metadata: Metadata,
    /// Which file it is.
    pub spec: Spec,
    /// Its size, age and usability.
    pub status: Status,
}

/// See [`SnapshotFile`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metadata {
    /// Unique across the cluster.
    pub name: String,
    /// As in K3s.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// As in K3s.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// See [`SnapshotFile`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The file's name.
    pub snapshot_name: String,
    /// The node that took it.
    pub node_name: String,
    /// Its URL; empty for a failed snapshot.
    pub location: String,
}

/// See [`SnapshotFile`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// Bytes, as Kubernetes writes quantities.
    pub size: String,
    /// RFC 3339.
    pub creation_time: String,
    /// It can be restored.
    pub ready_to_use: bool,
    /// Why it cannot be restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<SnapshotError>,
    /// Revision of the store in it; 0 where that is not known.
    #[serde(default)]
    pub revision: i64,
    /// Why it was taken.
    pub kind: Kind,
}

/// See [`Status::error`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotError {
    /// When, as RFC 3339.
    pub time: String,
    /// The error.
    pub message: String,
}

/// The `spec.s3` of an `ETCDSnapshotFile`: a bucket's configuration without its credentials and proxy.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct S3Spec {
    endpoint: Option<String>,
    #[serde(rename = "endpointCA")]
    endpoint_ca: Option<String>,
    #[serde(rename = "skipSSLVerify")]
    skip_ssl_verify: Option<bool>,
    bucket: Option<String>,
    bucket_lookup: Option<String>,
    region: Option<String>,
    prefix: Option<String>,
    insecure: Option<bool>,
}

impl S3Spec {
    fn new(s3: &S3) -> S3Spec {
        let text = |text: &String| (!text.is_empty()).then(|| text.clone());
        S3Spec {
            endpoint: text(&s3.endpoint),
            // Only a path: a bundle may come from a Secret.
            endpoint_ca: text(&s3.endpoint_ca)
                .filter(|ca| ca.starts_with('/') && !ca.contains(char::is_whitespace)),
            skip_ssl_verify: s3.skip_ssl_verify.then_some(true),
            bucket: text(&s3.bucket),
            bucket_lookup: text(&s3.bucket_lookup),
            region: text(&s3.region),
            prefix: text(&s3.folder),
            insecure: s3.insecure.then_some(true),
        }
    }
}

impl SnapshotFile {
    /// The record of a file that `node` has listed.
    pub(super) fn of(info: &Info, node: &str) -> SnapshotFile {
        let in_bucket = !info.location.starts_with("file:");
        let storage = if in_bucket { BUCKET } else { node };
        // A file in S3 may be any node's, and all servers must produce the same record.
        let taker = if info.node.is_empty() && !in_bucket { node } else { &info.node };
        SnapshotFile {
            metadata: metadata(storage, &info.name, &info.location),
            spec: Spec {
                snapshot_name: info.name.clone(),
                node_name: taker.to_owned(),
                location: info.location.clone(),
            },
            status: Status {
                size: info.size.to_string(),
                creation_time: time(info.created),
                ready_to_use: true,
                error: None,
                revision: info.revision,
                kind: info.kind,
            },
        }
    }

    /// The record of a failed snapshot; a node has at most one.
    pub(super) fn failed(node: &str, name: &str, kind: Kind, at: i64, message: &str) -> SnapshotFile {
        SnapshotFile {
            metadata: metadata(node, "failed", ""),
            spec: Spec {
                snapshot_name: name.to_owned(),
                node_name: node.to_owned(),
                location: String::new(),
            },
            status: Status {
                size: "0".to_owned(),
                creation_time: time(at),
                ready_to_use: false,
                error: Some(SnapshotError { time: time(at), message: message.to_owned() }),
                revision: 0,
                kind,
            },
        }
    }

    /// Sets the token hash.
    pub(super) fn with_token(mut self, hash: &str) -> SnapshotFile {
        self.metadata.annotations.insert(TOKEN.to_owned(), hash.to_owned());
        self
    }

    /// The hash of the token that opens it, if known.
    #[must_use]
    pub fn token(&self) -> Option<&str> {
        self.annotation(TOKEN).or(self.annotation(SHOWN_TOKEN)).filter(|hash| !hash.is_empty())
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.annotations.get(key).map(String::as_str)
    }

    fn annotate(mut self, key: &str, value: Option<impl ToString>) -> SnapshotFile {
        self.metadata.annotations.extend(value.map(|value| (key.to_owned(), value.to_string())));
        self
    }

    /// Sets its origin, as the cluster `own` sees it.
    pub(super) fn with_origin(self, origin: Option<&Origin>, own: Option<&str>) -> SnapshotFile {
        let Some(origin) = origin else { return self };
        self.with_token(&origin.token_hash)
            .annotate(CLUSTER, Some(&origin.cluster))
            .annotate(EPOCH, Some(origin.epoch))
            .annotate(FOREIGN, own.is_some_and(|own| own != origin.cluster).then_some(true))
    }

    /// The cluster that it was taken of, if known.
    #[must_use]
    pub fn origin(&self) -> Option<Origin> {
        let epoch = self.annotation(EPOCH)?.parse().ok()?;
        Some(Origin::new(self.annotation(CLUSTER)?, epoch, self.token().unwrap_or_default()))
    }

    /// Whether it is of another cluster than the server or data directory that listed it.
    #[must_use]
    pub fn is_foreign(&self) -> bool {
        self.annotation(FOREIGN).is_some()
    }

    pub(super) fn with_unverified(self, is_unverified: bool) -> SnapshotFile {
        self.annotate(UNVERIFIED, is_unverified.then_some(true))
    }

    pub(super) fn is_unverified(&self) -> bool {
        self.annotation(UNVERIFIED).is_some()
    }

    /// Keeps what only the earlier record of the same file knows.
    pub(super) fn keep_annotations(&mut self, known: &SnapshotFile) {
        let is_same_file = known.status.size == self.status.size;
        let has_origin = self.origin().is_some();
        for (key, value) in &known.metadata.annotations {
            let is_of_origin = [CLUSTER, EPOCH, TOKEN, FOREIGN].contains(&key.as_str());
            // The first S3 configuration stays: servers may reach one bucket by different endpoints.
            if !is_of_origin || is_same_file && !has_origin {
                self.metadata.annotations.insert(key.clone(), value.clone());
            }
        }
    }

    /// Fills in what the sidecar of its file does not say.
    pub(super) fn complete(&self, entry: &mut Entry) {
        if self.status.size != entry.info.size.to_string() {
            return;
        }
        entry.origin = self.origin();
        if entry.origin.is_some() && entry.info.revision == 0 {
            entry.info.node.clone_from(&self.spec.node_name);
            (entry.info.kind, entry.info.revision) = (self.status.kind, self.status.revision);
            entry.info.created = self.created().unwrap_or(entry.info.created);
        }
    }

    fn created(&self) -> Option<i64> {
        DateTime::parse_from_rfc3339(&self.status.creation_time).ok().map(|time| time.timestamp_millis())
    }

    /// The first and the last whole second to which it and its increments restore, as RFC 3339.
    #[must_use]
    pub fn restorable(&self) -> Option<(&str, &str)> {
        self.annotation(FROM).zip(self.annotation(UNTIL))
    }

    /// Records the configuration of its bucket, if it is in one.
    pub(super) fn with_s3(mut self, s3: Option<&S3>) -> SnapshotFile {
        if let Some(s3) = s3.filter(|_| self.is_in_bucket()) {
            let spec = serde_json::to_string(&S3Spec::new(s3)).unwrap_or_default();
            self.metadata.annotations.insert(S3_SPEC.to_owned(), spec);
        }
        self
    }

    /// The configuration of its bucket; empty in a record of an earlier release.
    pub(super) fn s3(&self) -> Option<S3Spec> {
        let spec = self.metadata.annotations.get(S3_SPEC).and_then(|spec| serde_json::from_str(spec).ok());
        self.is_in_bucket().then(|| spec.unwrap_or_default())
    }

    /// The record as it is output. `ends` is from [`chain_ends`].
    pub(super) fn shown(mut self, ends: &BTreeMap<String, i64>) -> SnapshotFile {
        let token = self.metadata.annotations.remove(TOKEN);
        self.metadata.annotations.remove(S3_SPEC);
        let from = self.created().filter(|_| self.status.ready_to_use).map(|second| second + 1000);
        let until = from.max(ends.get(&self.spec.location).copied());
        self.annotate(SHOWN_TOKEN, token).annotate(FROM, from.map(time)).annotate(UNTIL, until.map(time))
    }

    /// Whether this is another server's record of the same file on a share, and the one to keep: that of the server
    /// that took the snapshot, or else of the first by name.
    pub(super) fn supersedes(&self, other: &SnapshotFile) -> bool {
        let is_foreign = |file: &SnapshotFile| file.spec.node_name != file.storage();
        self.spec.location == other.spec.location
            && self.status == other.status
            && (is_foreign(self), self.storage()) < (is_foreign(other), other.storage())
    }

    /// Whether it is in S3.
    #[must_use]
    pub fn is_in_bucket(&self) -> bool {
        // Not by the label alone: a node may be named s3.
        self.storage() == BUCKET && self.spec.location.starts_with("s3://")
    }

    /// The node that stores it, or `s3`.
    #[must_use]
    pub fn storage(&self) -> &str {
        self.metadata.labels.get(STORAGE).map_or("", String::as_str)
    }
}

/// By the location of each full snapshot, the time that the unbroken increments next to it reach.
pub(super) fn chain_ends(entries: &[Entry]) -> BTreeMap<String, i64> {
    let mut entries: Vec<&Entry> = entries.iter().collect();
    // Parents come first.
    entries.sort_by_key(|entry| (entry.info.revision, entry.info.since.is_some()));
    let (mut bases, mut ends) = (BTreeMap::<&str, &Entry>::new(), BTreeMap::new());
    for entry in entries {
        let info = &entry.info;
        let dir = info.location.strip_suffix(&info.name).unwrap_or_default();
        let base = match &info.parent {
            Some(parent) => bases.get(format!("{dir}{parent}").as_str()).copied(),
            None => Some(entry).filter(|_| is_full(info)),
        };
        if let Some(base) = base.filter(|base| !entry.is_foreign(base.cluster())) {
            bases.insert(&info.location, base);
            ends.insert(base.info.location.clone(), info.created);
        }
    }
    ends
}

/// The suffix that makes a name unique.
pub(super) fn digest(node: &str, location: &str) -> String {
    let hash = Sha256::new().chain_update(node).chain_update(location).finalize();
    hash.iter().take(3).map(|byte| format!("{byte:02x}")).collect()
}

fn metadata(storage: &str, name: &str, location: &str) -> Metadata {
    let short = digest(storage, location);
    let kind = if storage == BUCKET { BUCKET } else { "local" };
    Metadata {
        name: format!("{kind}-{}-{short}", name.to_ascii_lowercase()),
        labels: BTreeMap::from([(STORAGE.to_owned(), storage.to_owned())]),
        annotations: BTreeMap::new(),
    }
}

/// Unix milliseconds as RFC 3339.
pub(crate) fn time(at: i64) -> String {
    let at = DateTime::<Utc>::from_timestamp_millis(at).unwrap_or_default();
    at.to_rfc3339_opts(SecondsFormat::Secs, true)
}
