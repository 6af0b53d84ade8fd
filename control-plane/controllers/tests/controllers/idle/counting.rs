//! A loopback client that counts what controllers ask of the API server, can let a cache lag, and can
//! make them crash.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use skiff_apiserver::ApiServer;
use skiff_kube::cache::{RawEvent, RawObject, WatchCache};
use skiff_kube::dynamic::ApiResource;
use skiff_kube::metadata::MetadataWatch;
use skiff_kube::{ByteStream, Client, Error, Loopback, LoopbackServer, ObjectKey, Request, Written};

/// Wraps a server, one of its clients or one of its caches.
pub(crate) struct Counting<T> {
    inner: T,
    counts: Arc<Mutex<Counts>>,
    frozen: Arc<Mutex<Frozen>>,
    crash: Option<Arc<Crash>>,
}

/// The first of some writes that succeeds is never answered, and no other is sent.
struct Crash {
    applies_to: fn(&Request) -> bool,
    writing: tokio::sync::Mutex<()>,
    happened: tokio::sync::Notify,
}

/// What caches answer for an object in place of its present state, by the names of [`Counts::reads`].
type Frozen = BTreeMap<String, Option<Arc<dyn RawObject>>>;

#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// By method and path, refused ones included.
    pub(crate) requests: BTreeMap<String, usize>,
    /// Reads of one object from a cache, with which every reconcile begins.
    pub(crate) reads: BTreeMap<String, usize>,
}

impl<T> Counting<T> {
    pub(crate) fn new(inner: T) -> Arc<Self> {
        Arc::new(Counting { inner, counts: Arc::default(), frozen: Arc::default(), crash: None })
    }

    /// One whose clients hang after the first successful write that `applies_to` selects.
    pub(crate) fn crashing(inner: T, applies_to: fn(&Request) -> bool) -> Arc<Self> {
        let crash =
            Some(Arc::new(Crash { applies_to, writing: Default::default(), happened: Default::default() }));
        Arc::new(Counting { inner, counts: Arc::default(), frozen: Arc::default(), crash })
    }

    pub(crate) async fn crashed(&self) {
        self.crash.as_ref().unwrap().happened.notified().await;
    }

    /// What was counted since the last call.
    pub(crate) fn take(&self) -> Counts {
        std::mem::take(&mut self.counts.lock())
    }

    fn wrap<U>(&self, inner: U) -> Arc<Counting<U>> {
        Arc::new(Counting {
            inner,
            counts: self.counts.clone(),
            frozen: self.frozen.clone(),
            crash: self.crash.clone(),
        })
    }
}

impl Counting<Arc<ApiServer>> {
    /// Controllers read an object of the core group as it is now, until [`Counting::thaw`].
    pub(crate) fn freeze(&self, plural: &str, key: &ObjectKey) {
        let client = self.inner.clone().loopback("system:admin", "tests");
        let object = client.watch_cache(&client.resource("", plural).unwrap()).unwrap().get(key);
        self.frozen.lock().insert(format!("{plural} {key}"), object);
    }

    /// Watches of a resource that start from now on deliver nothing.
    pub(crate) fn stall_watches(&self, plural: &str) {
        self.frozen.lock().insert(plural.to_owned(), None);
    }

    pub(crate) fn thaw(&self) {
        self.frozen.lock().clear();
    }
}

impl LoopbackServer for Counting<Arc<ApiServer>> {
    fn loopback(self: Arc<Self>, user: &str, field_manager: &str) -> Arc<dyn Loopback> {
        self.wrap(self.inner.clone().loopback(user, field_manager))
    }

    fn unprivileged_loopback(self: Arc<Self>, user: &str, field_manager: &str) -> Arc<dyn Loopback> {
        self.wrap(self.inner.clone().unprivileged_loopback(user, field_manager))
    }
}

#[async_trait]
impl Client for Counting<Arc<dyn Loopback>> {
    async fn send(&self, request: Request) -> Result<Bytes, Error> {
        Ok(self.write(request).await?.body)
    }

    async fn watch(&self, path: String) -> Result<ByteStream, Error> {
        self.inner.watch(path).await
    }
}

#[async_trait]
impl Loopback for Counting<Arc<dyn Loopback>> {
    async fn write(&self, request: Request) -> Result<Written, Error> {
        *self.counts.lock().requests.entry(format!("{} {}", request.method, request.path)).or_default() += 1;
        let Some(crash) = self.crash.as_ref().filter(|crash| (crash.applies_to)(&request)) else {
            return self.inner.write(request).await;
        };
        let _writing = crash.writing.lock().await;
        self.inner.write(request).await?;
        crash.happened.notify_one();
        std::future::pending().await
    }

    fn watch_cache(&self, resource: &ApiResource) -> Result<Arc<dyn WatchCache>, Error> {
        Ok(self.wrap((resource.plural.clone(), self.inner.watch_cache(resource)?)))
    }

    fn watch_metadata(&self) -> Box<dyn MetadataWatch> {
        self.inner.watch_metadata()
    }

    fn resource(&self, group: &str, plural: &str) -> Option<ApiResource> {
        self.inner.resource(group, plural)
    }

    fn resource_for_group_kind(&self, group: &str, kind: &str) -> Option<ApiResource> {
        self.inner.resource_for_group_kind(group, kind)
    }

    fn resource_for_kind(&self, api_version: &str, kind: &str) -> Option<ApiResource> {
        self.inner.resource_for_kind(api_version, kind)
    }

    async fn wait_for_kind(&self, api_version: &str, kind: &str, timeout: Duration) -> Option<ApiResource> {
        self.inner.wait_for_kind(api_version, kind, timeout).await
    }
}

#[async_trait]
impl WatchCache for Counting<(String, Arc<dyn WatchCache>)> {
    fn get(&self, key: &ObjectKey) -> Option<Arc<dyn RawObject>> {
        let name = format!("{} {key}", self.inner.0);
        let frozen = self.frozen.lock().get(&name).cloned();
        *self.counts.lock().reads.entry(name).or_default() += 1;
        frozen.unwrap_or_else(|| self.inner.1.get(key))
    }

    fn list(&self, namespace: &str) -> Vec<Arc<dyn RawObject>> {
        self.inner.1.list(namespace)
    }

    fn controlled_by(&self, uid: &str) -> Vec<Arc<dyn RawObject>> {
        self.inner.1.controlled_by(uid)
    }

    async fn snapshot(&self) -> Result<(Vec<Arc<dyn RawObject>>, i64), Error> {
        let (mut objects, revision) = self.inner.1.snapshot().await?;
        let frozen = self.frozen.lock();
        for object in &mut objects {
            let name = format!("{} {}", self.inner.0, ObjectKey::new(object.namespace(), object.name()));
            if let Some(Some(old)) = frozen.get(&name) {
                *object = old.clone();
            }
        }
        Ok((objects, revision))
    }

    fn watch(&self, after: i64) -> BoxStream<'static, Result<Vec<RawEvent>, Error>> {
        if self.frozen.lock().contains_key(&self.inner.0) {
            return Box::pin(futures::stream::pending());
        }
        self.inner.1.watch(after)
    }

    async fn wait_until_current(&self) -> Result<(), Error> {
        self.inner.1.wait_until_current().await
    }

    async fn wait_for(&self, revision: i64) -> Result<(), Error> {
        self.inner.1.wait_for(revision).await
    }
}
