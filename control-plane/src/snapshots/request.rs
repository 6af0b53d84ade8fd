//! What `skiff etcd-snapshot` asks of a running server: K3s's request and answers.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skiff_backup::envelope::Compression;
use skiff_backup::place::check_name;
use skiff_backup::{Error, Kind, Progress, Result};

use super::file::SnapshotFile;
use super::manager::SaveOptions;
use super::retention::is_full;
use super::storage::Backends;
use super::{S3, SnapshotManager, SnapshotStorage};

/// Names in one request.
const MAX_NAMES: usize = 1000;
/// What the names of snapshots begin with that somebody asked for.
const ON_DEMAND: &str = "on-demand";
/// The bucket's retention that older clients send although their user gave none. It never
/// lowers the one that the user did give.
const CLIENT_DEFAULT: usize = 5;

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    /// Take one.
    Save,
    /// Tell of all.
    List,
    /// Delete some.
    Delete,
    /// Delete the oldest.
    Prune,
}

/// A request. What is not given is as the server's own settings have it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    /// What is to be done.
    pub operation: Operation,
    /// To delete: snapshots. Otherwise one: what the names begin with.
    #[serde(default)]
    pub name: Vec<String>,
    /// Another directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dir: Option<PathBuf>,
    /// With zip or not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compress: Option<bool>,
    /// Ours: how to compress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compression: Option<Compression>,
    /// To prune: how many to keep.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<i64>,
    /// A bucket, or [`S3::disabled`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,
}

/// What was done.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// Names of new snapshots.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub created: Vec<String>,
    /// Names of those that are gone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<String>,
    /// Ours: where the new ones are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub locations: Vec<String>,
    /// Ours: what did not go as it should.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// The snapshots of all servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileList {
    /// Oldest first.
    pub items: Vec<SnapshotFile>,
    /// Ours: places that did not tell, so that the list may be old there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

impl SnapshotManager {
    /// Does what is asked. The answer is a [`FileList`] for a list, as Kubernetes writes
    /// lists, and a [`Response`] for anything else.
    ///
    /// # Errors
    /// [`Error::Refused`] where it cannot be; what a place or the store said.
    pub async fn answer(&self, request: Request, progress: &dyn Progress) -> Result<Value> {
        if request.name.len() > MAX_NAMES {
            return Err(Error::Refused(format!("specify at most {MAX_NAMES} snapshots at a time")));
        }
        for name in &request.name {
            check_name(name)?;
        }
        let done = match request.operation {
            Operation::List => return self.answer_list(&request).await,
            Operation::Save => self.answer_save(&request, progress).await?,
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

    async fn answer_save(&self, request: &Request, progress: &dyn Progress) -> Result<Response> {
        let (places, compression) = self.requested_backends(request)?;
        let name = request.name.first().map_or(ON_DEMAND, String::as_str);
        let options = SaveOptions { name, kind: Kind::OnDemand, places: &places, compression };
        let taken = self.save(&options, progress).await?;
        let mut created: Vec<String> = taken.copies.iter().map(|copy| copy.name.clone()).collect();
        created.dedup();
        let locations = taken.copies.into_iter().map(|copy| copy.location).collect();
        Ok(Response { created, locations, problems: taken.problems, ..Response::default() })
    }

    async fn answer_delete(&self, request: &Request) -> Result<Response> {
        if request.name.is_empty() {
            return Err(Error::Refused("specify the snapshots to delete".to_owned()));
        }
        let (places, _) = self.requested_backends(request)?;
        let deleted = self.delete(&places, &request.name).await?;
        let (listed, _) = self.list().await?;
        let missing = request.name.iter().filter(|name| !deleted.contains(name));
        let problems = missing.map(|name| missed(name, &listed)).collect();
        Ok(Response { deleted, problems, ..Response::default() })
    }

    async fn answer_prune(&self, request: &Request) -> Result<Response> {
        let (places, _) = self.requested_backends(request)?;
        let name = request.name.first().map_or(ON_DEMAND, String::as_str);
        let given = |retention: i64| {
            usize::try_from(retention)
                .map_err(|_| Error::Refused("the retention must not be negative".to_owned()))
        };
        let asked = request.retention.map(given).transpose()?;
        let keep = asked.unwrap_or(self.settings.retention);
        let own = self.settings.places.s3.as_ref().map_or(keep, |s3| s3.retention);
        let in_bucket = bucket_retention(request.s3.as_ref().map_or(0, |s3| s3.retention), asked, own);
        let deleted = self.prune(&places, name, keep, in_bucket).await?;
        if let Err(error) = self.reconcile(None).await {
            tracing::debug!(%error, "failed to reconcile the snapshot list");
        }
        Ok(Response { deleted, ..Response::default() })
    }

    /// The server's places, but for what the request says.
    fn requested_backends(&self, request: &Request) -> Result<(Backends, Compression)> {
        let own = &self.settings.places;
        let compression = match (request.compression, request.compress) {
            (Some(compression), _) => compression,
            (None, Some(true)) => Compression::Zip,
            (None, Some(false)) => Compression::None,
            (None, None) => own.compression,
        };
        if request.dir.is_none() && request.s3.is_none() {
            return Ok((self.own.clone(), compression));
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
        match places.dir == own.dir && places.s3 == own.s3 {
            // What was read of a bucket before need not be read again.
            true => Ok((self.own.clone(), compression)),
            false => Ok((places.open()?, compression)),
        }
    }
}

/// A retention where it stands for another that was not given: it raises the default, and never lowers it.
#[must_use]
pub fn inherited_retention(retention: usize) -> usize {
    if retention == 0 { 0 } else { retention.max(CLIENT_DEFAULT) }
}

/// How many a prune keeps in the bucket: what the request says of the bucket (0 where it says nothing), or
/// else of the directory, or else the server's own setting.
pub(super) fn bucket_retention(for_bucket: usize, for_folder: Option<usize>, own: usize) -> usize {
    match (for_bucket, for_folder) {
        (0, _) => for_folder.unwrap_or(own),
        (CLIENT_DEFAULT, Some(keep)) if keep == 0 || keep > CLIENT_DEFAULT => keep,
        _ => for_bucket,
    }
}

/// The full snapshots in some places, for who cannot ask a server.
///
/// # Errors
/// A setting cannot be.
pub async fn list_offline(places: &SnapshotStorage) -> std::result::Result<FileList, String> {
    let listing = places.repository().map_err(|error| error.to_string())?.list().await;
    let whole = listing.found.iter().filter(|info| is_full(info));
    Ok(FileList {
        items: whole.map(|info| SnapshotFile::of(info, &info.node)).collect(),
        problems: listing.problems.iter().map(ToString::to_string).collect(),
    })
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
