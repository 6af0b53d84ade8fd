//! The requests of `skiff etcd-snapshot` and their responses. K3s: `pkg/etcd/snapshot_handler.go`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skiff_backup::envelope::Compression;
use skiff_backup::place::check_name;
use skiff_backup::{Error, Kind, Progress, Repository, Result};

use super::archive::may_be_increment;
use super::file::{SnapshotFile, chain_ends};
use super::manager::SaveOptions;
use super::storage::Backends;
use super::{S3, SnapshotManager, SnapshotStorage};

/// The maximum number of names in a request.
const MAX_NAMES: usize = 1000;
/// The default name prefix of on-demand snapshots.
const ON_DEMAND: &str = "on-demand";
/// The retention that clients send when the user set none. It never lowers an S3 retention that the user
/// did set.
const CLIENT_DEFAULT: usize = 5;

/// The operation to perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    /// Take a snapshot.
    Save,
    /// List all snapshots.
    List,
    /// Delete the named snapshots.
    Delete,
    /// Delete the oldest snapshots.
    Prune,
}

/// A request. Unset fields default to the server's configuration.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    /// The operation to perform.
    pub operation: Operation,
    /// The snapshots to delete, or for other operations one name prefix.
    #[serde(default)]
    pub name: Vec<String>,
    /// Overrides the snapshot directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dir: Option<PathBuf>,
    /// Whether to compress with zip.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compress: Option<bool>,
    /// The compression format; a Skiff extension.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compression: Option<Compression>,
    /// For prune: the number to retain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<i64>,
    /// A bucket, [`S3::from_config_secret`] or [`S3::disabled`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,
}

/// The response to any operation but list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// Names of new snapshots.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub created: Vec<String>,
    /// Names of deleted snapshots.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<String>,
    /// The locations of new snapshots; a Skiff extension.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub locations: Vec<String>,
    /// Partial failures; a Skiff extension.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// The snapshots of all servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileList {
    /// Oldest first.
    pub items: Vec<SnapshotFile>,
    /// Backends that could not be listed, whose entries may be stale; a Skiff extension.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

impl SnapshotManager {
    /// Handles a request. Returns a [`FileList`] in Kubernetes list format for a list, and otherwise a
    /// [`Response`].
    ///
    /// # Errors
    /// [`Error::Refused`] for an invalid request, or the error of a backend or the store.
    pub async fn answer(&self, request: Request, progress: &dyn Progress) -> Result<Value> {
        if request.name.len() > MAX_NAMES {
            return Err(Error::Refused(format!("specify at most {MAX_NAMES} snapshots at a time")));
        }
        for name in &request.name {
            check_name(name)?;
        }
        let done = match request.operation {
            Operation::List => return self.answer_list(&request).await,
            Operation::Save => return self.answer_save(&request, progress).await,
            Operation::Delete => self.answer_delete(&request).await?,
            Operation::Prune => self.answer_prune(&request).await?,
        };
        Ok(json!(done))
    }

    async fn answer_list(&self, request: &Request) -> Result<Value> {
        let (mut items, problems) = self.list().await?;
        if request.s3.as_ref().is_some_and(S3::is_disabled) {
            items.retain(|file| !file.is_in_bucket());
        }
        let items = items.iter().map(|file| {
            let mut item = json!(file);
            item["apiVersion"] = json!("k3s.cattle.io/v1");
            item["kind"] = json!("ETCDSnapshotFile");
            item
        });
        let mut list = json!({
            "apiVersion": "k3s.cattle.io/v1",
            "kind": "ETCDSnapshotFileList",
            "metadata": {},
            "items": items.collect::<Vec<_>>(),
        });
        if !problems.is_empty() {
            list["problems"] = json!(problems);
        }
        Ok(list)
    }

    async fn answer_save(&self, request: &Request, progress: &dyn Progress) -> Result<Value> {
        let (places, compression) = self.requested_backends(request).await?;
        let name = request.name.first().map_or(ON_DEMAND, String::as_str);
        let options = SaveOptions { name, kind: Kind::OnDemand, places: &places, compression };
        let taken = self.save(&options, progress).await?;
        let mut created: Vec<String> = taken.copies.iter().map(|copy| copy.name.clone()).collect();
        created.dedup();
        let locations = taken.copies.into_iter().map(|copy| copy.location).collect();
        let mut response =
            json!(Response { created, locations, problems: taken.problems, ..Response::default() });
        if let Some(warning) = taken.denied {
            response["warnings"] = json!([warning]);
        }
        Ok(response)
    }

    async fn answer_delete(&self, request: &Request) -> Result<Response> {
        if request.name.is_empty() {
            return Err(Error::Refused("specify the snapshots to delete".to_owned()));
        }
        let (places, _) = self.requested_backends(request).await?;
        let deleted = self.delete(&places, &request.name).await?;
        self.forget_in_requested_bucket(request, &places, &deleted).await;
        let (listed, _) = self.list().await?;
        let missing = request.name.iter().filter(|name| !deleted.contains(name));
        let problems = missing.map(|name| missed(name, &listed)).collect();
        Ok(Response { deleted, problems, ..Response::default() })
    }

    async fn answer_prune(&self, request: &Request) -> Result<Response> {
        let (places, _) = self.requested_backends(request).await?;
        let name = request.name.first().map_or(ON_DEMAND, String::as_str);
        let given = |retention: i64| {
            usize::try_from(retention)
                .map_err(|_| Error::Refused("the retention must not be negative".to_owned()))
        };
        let asked = request.retention.map(given).transpose()?;
        let keep = asked.unwrap_or(self.settings.retention);
        let own = self.settings.places.s3.as_ref().map_or(keep, |s3| s3.retention);
        let in_bucket = match (request.s3.as_ref().map_or(0, |s3| s3.retention), places.secret_retention) {
            (0, Some(retention)) => retention,
            (for_bucket, _) => bucket_retention(for_bucket, asked, own),
        };
        let deleted = self.prune(&places, name, keep, in_bucket).await?;
        self.forget_in_requested_bucket(request, &places, &deleted).await;
        if let Err(error) = self.reconcile(None).await {
            tracing::debug!(%error, "failed to reconcile the snapshot list");
        }
        Ok(Response { deleted, ..Response::default() })
    }

    async fn forget_in_requested_bucket(&self, request: &Request, places: &Backends, deleted: &[String]) {
        if request.s3.is_some()
            && let Err(error) = self.forget_deleted(places, deleted).await
        {
            tracing::warn!(%error, "failed to remove deleted snapshots from the snapshot list");
        }
    }

    /// The server's backends, with the request's overrides.
    async fn requested_backends(&self, request: &Request) -> Result<(Backends, Compression)> {
        let own = &self.settings.places;
        let compression = match (request.compression, request.compress) {
            (Some(compression), _) => compression,
            (None, Some(true)) => Compression::Zip,
            (None, Some(false)) => Compression::None,
            (None, None) => own.compression,
        };
        if request.dir.is_none() && request.s3.is_none() {
            return Ok((self.backends().await, compression));
        }
        let mut places = own.clone();
        if let Some(dir) = &request.dir {
            if !dir.is_absolute() {
                return Err(Error::Refused(format!("{} is not an absolute directory path", dir.display())));
            }
            places.dir.clone_from(dir);
        }
        if let Some(s3) = &request.s3 {
            places.s3 = (!s3.is_disabled()).then(|| s3.clone().over(own.s3.as_ref()));
        }
        let mut backends = match places.dir == own.dir && places.s3 == own.s3 {
            // Reuse the open bucket and its cached metadata.
            true => self.own.clone(),
            false => places.open()?,
        };
        if places.dir == own.dir {
            backends.folder = self.own.folder.clone();
        }
        Ok((backends.with_config_secret(places.s3.as_ref(), &self.config_secrets).await, compression))
    }
}

/// A retention used in place of an unset one: it can raise the default but never lower it.
#[must_use]
pub fn inherited_retention(retention: usize) -> usize {
    if retention == 0 { 0 } else { retention.max(CLIENT_DEFAULT) }
}

/// The S3 retention of a prune: the request's for S3 (0 if unset), else the request's local one, else the
/// server's.
pub(super) fn bucket_retention(for_bucket: usize, for_folder: Option<usize>, own: usize) -> usize {
    match (for_bucket, for_folder) {
        (0, Some(CLIENT_DEFAULT)) => inherited_retention(own),
        (0, _) => for_folder.unwrap_or(own),
        (CLIENT_DEFAULT, Some(keep)) if keep == 0 || keep > CLIENT_DEFAULT => keep,
        _ => for_bucket,
    }
}

/// Lists the full snapshots in the storage directly, without a server.
///
/// # Errors
/// The configuration is invalid.
pub async fn list_offline(places: &SnapshotStorage) -> std::result::Result<FileList, String> {
    Ok(list_repository(&places.repository().map_err(|error| error.to_string())?).await)
}

/// Lists the full snapshots in a repository.
pub async fn list_repository(repository: &Repository) -> FileList {
    let (entries, problems) = repository.entries().await;
    let ends = chain_ends(&entries);
    let items = entries.iter().filter(|entry| !may_be_increment(entry)).map(|entry| {
        SnapshotFile::of(&entry.info, &entry.info.node)
            .with_origin(entry.origin.as_ref(), repository.cluster())
            .shown(&ends)
    });
    FileList { items: items.collect(), problems: problems.iter().map(ToString::to_string).collect() }
}

/// Why a snapshot was not deleted.
fn missed(name: &str, listed: &[SnapshotFile]) -> String {
    match listed.iter().find(|file| file.spec.snapshot_name == name) {
        Some(file) if !file.is_in_bucket() => {
            format!("{name} is stored locally on {}: delete it there", file.storage())
        }
        Some(file) => format!("{name} is in {}, which this server does not use", file.spec.location),
        None => format!("snapshot {name} not found; list snapshots with skiff etcd-snapshot ls"),
    }
}
