//! A bucket of S3, or of a service that speaks like it.
//!
//! Files lie in the folder that is set, what is known of them below it in `.metadata`, both
//! as K3s keeps them. A file goes there in parts of equal size; each that fails is sent
//! again, by itself. It is there once all of it is. What a process left that ended in
//! between is given up by the next that writes.

mod api;
mod client;
mod config;
mod credentials;
mod listing;
mod tls;
mod upload;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectMeta, ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::sync::Mutex;

pub use config::{BucketConfig, Lookup};

use super::{Backend, Told, check_name, sort, taken};
use crate::{ByteStream, Error, Info, Result, sidecar};
use api::Api;
use credentials::{Chain, Profile};

/// Requests of a listing that are under way at once.
const AT_ONCE: usize = 32;
/// Parts of a file that are on their way into the bucket at once.
const PARTS: usize = 2;
/// Bytes of a file that one request reads, and such requests under way at once.
const READ: u64 = 4 << 20;
const READS: usize = 4;
/// More than what is known of any file has.
const MOST_KNOWN: u64 = 16 << 20;

/// A folder in a bucket.
pub struct Bucket {
    s3: AmazonS3,
    api: Api,
    /// As in URLs: `s3://BUCKET/FOLDER/`.
    shown: String,
    folder: Path,
    timeout: Duration,
    /// What was read of files before, with the tag of what it was read from.
    known: Mutex<HashMap<String, (String, Option<Info>)>>,
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bucket({})", self.shown)
    }
}

impl Bucket {
    /// Bytes of a file that one request takes into the bucket. A file has at most 10,000 such parts: 156 GiB.
    pub const PART: usize = 16 << 20;

    /// The bucket. Nothing is asked of it yet.
    ///
    /// # Errors
    /// [`Error::Refused`] where a setting cannot be.
    pub fn new(config: BucketConfig) -> Result<Self> {
        let urls = config.urls()?;
        let refused = |error: &dyn fmt::Display| Error::Refused(format!("invalid S3 configuration: {error}"));
        let folder = Path::parse(config.folder.trim_matches('/')).map_err(|error| refused(&error))?;
        let http = client::client(&config)?;
        let retry = RetryConfig { retry_timeout: config.timeout, ..RetryConfig::default() };
        let profile = config.access_key.is_empty().then(Profile::of_environment).flatten();
        let builder = match (config.access_key.is_empty(), config.secret_key.is_empty()) {
            (true, true) => credentials::of_environment(),
            (false, false) => AmazonS3Builder::new()
                .with_access_key_id(config.access_key)
                .with_secret_access_key(config.secret_key),
            _ => {
                return Err(refused(&"the access key and the secret key must be set together"));
            }
        };
        let mut builder = builder
            .with_bucket_name(&config.bucket)
            .with_region(&config.region)
            .with_endpoint(&urls.endpoint)
            .with_virtual_hosted_style_request(urls.in_host)
            .with_allow_http(config.insecure)
            .with_retry(retry)
            // Not every service knows the request that deletes many.
            .with_disable_bulk_delete(true)
            .with_http_connector(client::Connector(http.clone()));
        if !config.session_token.is_empty() {
            builder = builder.with_token(config.session_token);
        }
        if let Some(profile) = profile {
            let role = builder.clone().build().map_err(|error| refused(&error))?.credentials().clone();
            builder = builder.with_credentials(Arc::new(Chain::new(profile, role)));
        }
        let s3 = builder.build().map_err(|error| refused(&error))?;
        let within = if folder.as_ref().is_empty() { String::new() } else { format!("{folder}/") };
        Ok(Self {
            api: Api {
                http,
                s3: s3.clone(),
                url: urls.bucket,
                region: config.region,
                timeout: config.timeout,
            },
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

    /// Waits for an answer, not longer than is set.
    async fn within<T>(&self, answer: impl Future<Output = object_store::Result<T>>) -> Result<T, Fault> {
        let answer = tokio::time::timeout(self.timeout, answer).await;
        answer.map_err(|_| Fault::Late(self.timeout))?.map_err(Fault::Said)
    }

    fn failed(&self, fault: Fault) -> Error {
        Error::place(&self.shown, fault)
    }

    async fn head(&self, name: &str) -> Result<Option<ObjectMeta>> {
        match self.within(self.s3.head(&self.path(name))).await {
            Ok(found) => Ok(Some(found)),
            Err(Fault::Said(object_store::Error::NotFound { .. })) => Ok(None),
            Err(fault) => Err(self.failed(fault)),
        }
    }

    /// What is kept beside a file; `None` where that is nothing, or cannot be understood.
    async fn beside(&self, name: &str) -> Result<Option<Info>> {
        let read = async {
            let found = self.s3.get(&self.sidecar(name)).await?;
            let size = found.meta.size;
            if size > MOST_KNOWN { Ok(Bytes::new()) } else { found.bytes().await }
        };
        match self.within(read).await {
            Ok(text) => Ok(sidecar::decode(&text)),
            Err(Fault::Said(object_store::Error::NotFound { .. })) => Ok(None),
            Err(fault) => Err(self.failed(fault)),
        }
    }

    fn info(&self, name: &str, size: u64, changed: i64, known: Option<Info>) -> Info {
        let known = known.unwrap_or_else(|| Info { size, ..Info::of_name(name, changed) });
        Info { name: name.to_owned(), location: self.location(name), ..known }
    }

    /// What is kept beside files, by their names. What was read before and is the same
    /// still is not read again.
    async fn all_beside(&self) -> Result<HashMap<String, (String, Option<Info>)>> {
        let prefix = format!("{}/", self.folder.clone().join(sidecar::FOLDER));
        let listed = self.api.objects(&prefix).await?;
        let mut known = self.known.lock().await;
        let reads = listed.into_iter().filter_map(|object| {
            let name = last(&object.key)?.to_owned();
            let before = known.remove(&name).filter(|(tag, _)| *tag == object.e_tag && !tag.is_empty());
            Some(async move {
                let info = match before {
                    Some((_, info)) => info,
                    None => self.beside(&name).await?,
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

/// Why a bucket did not do something.
#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error("no response within {0:?}")]
    Late(Duration),
    #[error(transparent)]
    Said(object_store::Error),
}

#[async_trait]
impl Backend for Bucket {
    fn location(&self, name: &str) -> String {
        format!("{}{name}", self.shown)
    }

    async fn list(&self) -> Result<Vec<Info>> {
        let prefix =
            if self.folder.as_ref().is_empty() { String::new() } else { format!("{}/", self.folder) };
        let objects = self.api.objects(&prefix).await?;
        let mut beside = self.all_beside().await?;
        let mut found: Vec<_> = objects
            .iter()
            // An empty object is what some tools make for a folder.
            .filter(|object| object.size > 0)
            .filter_map(|object| {
                let name = last(&object.key)?;
                let known = beside.remove(name).and_then(|(_, info)| info);
                Some(self.info(name, object.size, object.last_modified.timestamp_millis(), known))
            })
            .collect();
        sort(&mut found);
        Ok(found)
    }

    async fn find(&self, name: &str) -> Result<Option<Info>> {
        check_name(name)?;
        let Some(found) = self.head(name).await? else { return Ok(None) };
        let known = self.beside(name).await?;
        Ok(Some(self.info(name, found.size, found.last_modified.timestamp_millis(), known)))
    }

    async fn write(&self, name: &str, content: ByteStream, told: Told) -> Result<Info> {
        check_name(name)?;
        if self.head(name).await?.is_some() {
            return Err(taken(&self.location(name)));
        }
        self.upload(name, content, told).await
    }

    async fn read(&self, name: &str) -> Result<ByteStream> {
        check_name(name)?;
        let location = self.location(name);
        let Some(found) = self.head(name).await? else {
            return Err(Error::Refused(format!("snapshot {location} not found")));
        };
        let (s3, path, timeout) = (self.s3.clone(), self.path(name), self.timeout);
        // Part by part: each may be tried again for as long as is set, however many there are.
        let parts = (0..found.size).step_by(READ as usize).map(move |from| {
            let options = GetOptions {
                range: Some(GetRange::Bounded(from..found.size.min(from + READ))),
                if_match: found.e_tag.clone(),
                ..GetOptions::default()
            };
            let (s3, path, location) = (s3.clone(), path.clone(), location.clone());
            async move {
                let part = async { s3.get_opts(&path, options).await?.bytes().await };
                let part = tokio::time::timeout(timeout, part).await.map_err(|_| Fault::Late(timeout));
                part.and_then(|part| part.map_err(Fault::Said)).map_err(|fault| Error::place(location, fault))
            }
        });
        Ok(futures::stream::iter(parts).buffered(READS).boxed())
    }

    async fn delete(&self, name: &str) -> Result<()> {
        check_name(name)?;
        for path in [self.path(name), self.sidecar(name)] {
            match self.within(self.s3.delete(&path)).await {
                Ok(()) | Err(Fault::Said(object_store::Error::NotFound { .. })) => {}
                Err(fault) => return Err(self.failed(fault)),
            }
        }
        Ok(())
    }
}
