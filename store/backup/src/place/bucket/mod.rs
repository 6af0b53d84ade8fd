//! An S3-compatible bucket. Upstream: K3s's `pkg/etcd/s3`.
//!
//! As in K3s, files are stored in the configured folder, with their metadata in `.metadata` below
//! it. Uploads are multipart, with equal parts that are retried individually. A file appears only
//! once complete. The next writer aborts uploads left by an interrupted process.
//!
//! A deletion names no version: the old versions of a bucket are its owner's guard against a stolen key.

mod api;
mod client;
mod config;
mod container;
mod credentials;
mod listing;
mod refusal;
mod tls;
mod transport;
mod upload;

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::HttpClient;
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectMeta, ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::sync::Mutex;

pub use config::{BucketConfig, Lookup};

use super::{Backend, Told, check_name, infos, sort, taken};
use crate::{ByteStream, Entry, Error, Info, Origin, Result, sidecar};
use api::Api;
use config::invalid;
use listing::Object;
use refusal::Refusal;
use transport::Transport;

/// Concurrent requests per listing.
const AT_ONCE: usize = 32;
/// Concurrent part uploads per file.
const PARTS: usize = 2;
/// Bytes per read request, and the number of concurrent reads.
const READ: u64 = 4 << 20;
const READS: usize = 4;
/// Size limit of a metadata sidecar.
const MOST_KNOWN: u64 = 16 << 20;

/// A file's metadata: `None` if it is missing or invalid, and an error if it is denied or archived.
type Sidecar = Result<Option<Entry>, Refusal>;

/// A folder in a bucket.
pub struct Bucket {
    s3: AmazonS3,
    api: Api,
    /// As in URLs: `s3://BUCKET/FOLDER/`.
    shown: String,
    folder: Path,
    timeout: Duration,
    /// Cached metadata, with the ETag of the sidecar it came from.
    known: Mutex<HashMap<String, (String, Sidecar)>>,
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bucket({})", self.shown)
    }
}

impl Bucket {
    /// Upload part size. A file has at most 10,000 parts: 156 GiB.
    pub const PART: usize = 16 << 20;

    /// Builds the backend; sends no request.
    ///
    /// # Errors
    /// [`Error::Refused`] if a setting is invalid.
    pub fn new(config: BucketConfig) -> Result<Self> {
        let urls = config.urls()?;
        let folder = Path::parse(config.folder.trim_matches('/')).map_err(invalid)?;
        let http = client::client(&config)?;
        let credentials = credentials::provider(&config, &http)?;
        let (region, timeout) = (config.region.clone(), config.timeout);
        let http = HttpClient::new(Transport { http, credentials: credentials.clone(), region, timeout });
        let builder = AmazonS3Builder::new()
            .with_bucket_name(&config.bucket)
            .with_region(&config.region)
            .with_endpoint(&urls.endpoint)
            .with_virtual_hosted_style_request(urls.in_host)
            .with_allow_http(config.insecure)
            .with_credentials(credentials)
            // The transport signs and retries. The library only resumes a download that breaks off.
            .with_skip_signature(true)
            .with_retry(RetryConfig { retry_timeout: timeout, ..RetryConfig::default() })
            // Not every service supports bulk delete.
            .with_disable_bulk_delete(true)
            .with_http_connector(client::Connector(http.clone()));
        let s3 = builder.build().map_err(invalid)?;
        let within = if folder.as_ref().is_empty() { String::new() } else { format!("{folder}/") };
        Ok(Self {
            api: Api { http, url: urls.bucket, timeout },
            s3,
            shown: format!("s3://{}/{within}", config.bucket),
            folder,
            timeout: config.timeout,
            known: Mutex::default(),
        })
    }

    fn path(&self, name: &str) -> Path {
        self.folder.clone().join(name)
    }

    fn sidecar(&self, name: &str) -> Path {
        self.folder.clone().join(sidecar::FOLDER).join(name)
    }

    /// Awaits a response within the timeout.
    async fn within<T>(&self, answer: impl Future<Output = object_store::Result<T>>) -> Result<T, Fault> {
        let answer = tokio::time::timeout(self.timeout, answer).await;
        answer.map_err(|_| Fault::Late(self.timeout))?.map_err(Fault::from)
    }

    fn failed(&self, verb: &str, path: &Path, fault: Fault) -> Error {
        Error::place(&self.shown, format_args!("failed to {verb} {path}: {fault}"))
    }

    /// Falls back to a listing, for a key that may not read.
    async fn head(&self, name: &str) -> Result<Option<Object>> {
        let path = self.path(name);
        match self.within(self.s3.head(&path)).await {
            Ok(ObjectMeta { size, last_modified, e_tag, .. }) => {
                Ok(Some(Object { key: path.into(), size, last_modified, e_tag: e_tag.unwrap_or_default() }))
            }
            Err(fault) if fault.is_not_found() => Ok(None),
            Err(fault) if fault.is_permanent() => {
                let key = String::from(path);
                Ok(self.api.objects(&key).await?.into_iter().find(|object| object.key == key))
            }
            Err(fault) => Err(self.failed("look up", &path, fault)),
        }
    }

    async fn beside(&self, name: &str) -> Result<Sidecar> {
        let path = self.sidecar(name);
        let read = async {
            let found = self.s3.get(&path).await?;
            let size = found.meta.size;
            if size > MOST_KNOWN { Ok(Bytes::new()) } else { found.bytes().await }
        };
        match self.within(read).await {
            Ok(text) => Ok(Ok(sidecar::decode(&text))),
            Err(fault) if fault.is_not_found() => Ok(Ok(None)),
            Err(Fault::Refused(refusal)) if !refusal.is_transient() => Ok(Err(refusal)),
            Err(fault) => Err(self.failed("read", &path, fault)),
        }
    }

    fn info(&self, name: &str, size: u64, changed: i64, sidecar: Sidecar) -> Entry {
        let unreadable = sidecar.as_ref().err().map(ToString::to_string);
        let known =
            sidecar.ok().flatten().unwrap_or_else(|| Info { size, ..Info::of_name(name, changed) }.into());
        let info = Info { name: name.to_owned(), location: self.location(name), ..known.info };
        Entry { info, unreadable: unreadable.or(known.unreadable), ..known }
    }

    /// Sidecar metadata by file name. Unchanged sidecars are served from the cache.
    async fn all_beside(&self) -> Result<HashMap<String, (String, Sidecar)>> {
        let prefix = format!("{}/", self.folder.clone().join(sidecar::FOLDER));
        let listed = self.api.objects(&prefix).await?;
        let mut known = self.known.lock().await;
        let reads = listed.into_iter().filter_map(|object| {
            let name = last(&object.key)?.to_owned();
            let before = known.remove(&name).filter(|(tag, _)| *tag == object.e_tag && !tag.is_empty());
            Some(async move {
                let info = match before {
                    Some((_, Ok(info))) => Ok(info),
                    _ => self.beside(&name).await?,
                };
                Ok::<_, Error>((name, (object.e_tag, info)))
            })
        });
        // Collected first: the reads must not borrow what is replaced below.
        let reads: Vec<_> = reads.collect();
        *known = futures::stream::iter(reads).buffer_unordered(AT_ONCE).try_collect().await?;
        Ok(known.clone())
    }
}

/// The name at the end of a key, if it may be a snapshot's.
fn last(key: &str) -> Option<&str> {
    let name = key.rsplit('/').next()?;
    check_name(name).is_ok().then_some(name)
}

/// A failed bucket operation.
#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error("no response within {0:?}")]
    Late(Duration),
    #[error(transparent)]
    Refused(Refusal),
    #[error(transparent)]
    Other(object_store::Error),
}

impl From<object_store::Error> for Fault {
    fn from(error: object_store::Error) -> Fault {
        let refusal = Refusal::behind(&error).cloned();
        refusal.map_or(Fault::Other(error), Fault::Refused)
    }
}

impl Fault {
    fn is_not_found(&self) -> bool {
        matches!(self, Fault::Refused(refusal) if refusal.status == http::StatusCode::NOT_FOUND)
    }

    fn is_permanent(&self) -> bool {
        matches!(self, Fault::Refused(refusal) if !refusal.is_transient())
    }
}

#[async_trait]
impl Backend for Bucket {
    fn location(&self, name: &str) -> String {
        format!("{}{name}", self.shown)
    }

    async fn list(&self) -> Result<Vec<Info>> {
        self.entries().await.map(infos)
    }

    async fn entries(&self) -> Result<Vec<Entry>> {
        let prefix =
            if self.folder.as_ref().is_empty() { String::new() } else { format!("{}/", self.folder) };
        let objects = self.api.objects(&prefix).await?;
        let mut beside = self.all_beside().await?;
        let mut found: Vec<_> = objects
            .iter()
            // Some tools create an empty object as a folder marker.
            .filter(|object| object.size > 0)
            .filter_map(|object| {
                let name = last(&object.key)?;
                let known = beside.remove(name).map_or(Ok(None), |(_, info)| info);
                Some(self.info(name, object.size, object.last_modified.timestamp_millis(), known))
            })
            .collect();
        sort(&mut found);
        Ok(found)
    }

    async fn find(&self, name: &str) -> Result<Option<Info>> {
        Ok(self.entry(name).await?.map(|entry| entry.info))
    }

    async fn entry(&self, name: &str) -> Result<Option<Entry>> {
        check_name(name)?;
        let Some(found) = self.head(name).await? else { return Ok(None) };
        let known = self.beside(name).await?;
        Ok(Some(self.info(name, found.size, found.last_modified.timestamp_millis(), known)))
    }

    async fn write(&self, name: &str, content: ByteStream, told: Told) -> Result<Info> {
        self.write_entry(name, content, told, None).await
    }

    async fn write_entry(
        &self,
        name: &str,
        content: ByteStream,
        told: Told,
        origin: Option<&Origin>,
    ) -> Result<Info> {
        check_name(name)?;
        if self.head(name).await?.is_some() {
            return Err(taken(&self.location(name)));
        }
        self.upload(name, content, told, origin).await
    }

    async fn read(&self, name: &str) -> Result<ByteStream> {
        check_name(name)?;
        let location = self.location(name);
        let Some(found) = self.head(name).await? else {
            return Err(Error::Refused(format!("snapshot {location} not found")));
        };
        let (s3, path, timeout) = (self.s3.clone(), self.path(name), self.timeout);
        // Read in parts: each gets the full retry timeout, however many there are.
        let parts = (0..found.size).step_by(READ as usize).map(move |from| {
            let options = GetOptions {
                range: Some(GetRange::Bounded(from..found.size.min(from + READ))),
                if_match: Some(found.e_tag.clone()).filter(|tag| !tag.is_empty()),
                ..GetOptions::default()
            };
            let (s3, path, location) = (s3.clone(), path.clone(), location.clone());
            async move {
                let part = async { s3.get_opts(&path, options).await?.bytes().await };
                let part = tokio::time::timeout(timeout, part).await.map_err(|_| Fault::Late(timeout));
                part.and_then(|part| part.map_err(Fault::from)).map_err(|fault| Error::place(location, fault))
            }
        });
        Ok(futures::stream::iter(parts).buffered(READS).boxed())
    }

    async fn delete(&self, name: &str) -> Result<()> {
        check_name(name)?;
        for path in [self.path(name), self.sidecar(name)] {
            match self.within(self.s3.delete(&path)).await {
                Err(fault) if !fault.is_not_found() => return Err(self.failed("delete", &path, fault)),
                _ => {}
            }
        }
        Ok(())
    }
}
