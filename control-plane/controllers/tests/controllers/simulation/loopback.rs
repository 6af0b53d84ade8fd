//! The controllers' client, which hands each request to the world. Only the caches of the model's kinds sync, so
//! most other controllers never start.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use skiff_kube::cache::WatchCache;
use skiff_kube::dynamic::ApiResource;
use skiff_kube::metadata::{MetadataEvent, MetadataWatch};
use skiff_kube::{ByteStream, Client, Error, Loopback, LoopbackServer, Request, Written};
use tokio::sync::{mpsc, oneshot};

use super::api::target;
use super::cache::Cache;
use super::record::{Kind, SELECTABLE_FIELDS};

pub(super) type Reply = oneshot::Sender<Result<Written, Error>>;

pub(super) struct Server {
    caches: [Arc<Cache>; Kind::ALL.len()],
    requests: mpsc::UnboundedSender<(Request, Reply)>,
}

impl Server {
    pub(super) fn new(requests: mpsc::UnboundedSender<(Request, Reply)>) -> Server {
        Server { caches: Kind::ALL.map(|_| Arc::new(Cache::synced())), requests }
    }

    pub(super) fn cache(&self, kind: Kind) -> &Arc<Cache> {
        &self.caches[kind as usize]
    }
}

impl LoopbackServer for Server {
    fn loopback(self: Arc<Self>, _user: &str, _field_manager: &str) -> Arc<dyn Loopback> {
        self
    }
}

#[async_trait]
impl Client for Server {
    async fn send(&self, request: Request) -> Result<Bytes, Error> {
        Ok(self.write(request).await?.body)
    }

    async fn watch(&self, _path: String) -> Result<ByteStream, Error> {
        pending().await
    }
}

#[async_trait]
impl Loopback for Server {
    async fn write(&self, request: Request) -> Result<Written, Error> {
        // That stalls the writer of events, which nobody waits for.
        if target(&request).is_none() {
            return pending().await;
        }
        let (reply, response) = oneshot::channel();
        self.requests.send((request, reply)).unwrap();
        response.await.unwrap()
    }

    fn watch_cache(&self, resource: &ApiResource) -> Result<Arc<dyn WatchCache>, Error> {
        let cache: Arc<Cache> =
            Kind::of_plural(&resource.plural).map(|kind| self.cache(kind).clone()).unwrap_or_default();
        Ok(cache)
    }

    fn watch_metadata(&self) -> Box<dyn MetadataWatch> {
        Box::new(NeverListed)
    }

    /// The quota controller asks for these, and never starts.
    fn resource(&self, _group: &str, _plural: &str) -> Option<ApiResource> {
        self.resource_for_kind("v1", "Other")
    }

    fn resource_for_group_kind(&self, _group: &str, _kind: &str) -> Option<ApiResource> {
        None
    }

    fn resource_for_kind(&self, api_version: &str, kind: &str) -> Option<ApiResource> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        Some(ApiResource {
            group: group.to_owned(),
            version: version.to_owned(),
            kind: kind.to_owned(),
            plural: format!("{}s", kind.to_lowercase()),
            namespaced: kind != "Node",
            subresources: Vec::new(),
            selectable_fields: SELECTABLE_FIELDS.map(str::to_owned).into(),
        })
    }

    async fn wait_for_kind(&self, api_version: &str, kind: &str, _timeout: Duration) -> Option<ApiResource> {
        self.resource_for_kind(api_version, kind)
    }
}

struct NeverListed;

#[async_trait]
impl MetadataWatch for NeverListed {
    async fn next_page(&mut self) -> Result<Option<Vec<MetadataEvent>>, Error> {
        pending().await
    }

    async fn next_changes(&mut self) -> Result<Option<Vec<MetadataEvent>>, Error> {
        pending().await
    }
}
