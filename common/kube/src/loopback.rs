//! A client in the process of its API server. It reads from the server's watch cache, so that an object is in
//! memory once, however many controllers watch it.
//!
//! Upstream: the API server's loopback client, `SharedInformerFactory` and `meta.RESTMapper`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use crate::cache::WatchCache;
use crate::dynamic::ApiResource;
use crate::metadata::MetadataWatch;
use crate::{Client, Error, Request};

/// The response to a write.
#[derive(Debug)]
pub struct Written {
    /// The object, or a `Status`.
    pub body: Bytes,
    /// The resourceVersion of the write, also of a deletion; 0 where the response has none.
    pub revision: i64,
}

/// An API server in this process, as one user sees it. Requests pass audit, authorization and admission; those for
/// one object skip flow control, and reads of a watch cache skip all of it.
#[async_trait]
pub trait Loopback: Client {
    /// [`Client::send`], with the revision that a watch cache must reach to show the write.
    async fn write(&self, request: Request) -> Result<Written, Error>;

    /// The watch cache of a resource; it starts to fill at the first call.
    fn watch_cache(&self, resource: &ApiResource) -> Result<Arc<dyn WatchCache>, Error>;

    /// Starts a list and watch of the metadata of all objects, which fills no watch cache.
    fn watch_metadata(&self) -> Box<dyn MetadataWatch>;

    /// A resource in its group's preferred version.
    fn resource(&self, group: &str, plural: &str) -> Option<ApiResource>;

    /// The stored resource of a kind, in its group's preferred version.
    fn resource_for_group_kind(&self, group: &str, kind: &str) -> Option<ApiResource>;

    /// The resource of a kind.
    fn resource_for_kind(&self, api_version: &str, kind: &str) -> Option<ApiResource>;

    /// The same, waiting up to `timeout` for its CRD to be established.
    async fn wait_for_kind(&self, api_version: &str, kind: &str, timeout: Duration) -> Option<ApiResource>;

    /// Whether no other API server is known to run. It is a hint, and may lag.
    fn is_only_server(&self) -> bool {
        false
    }
}

/// An API server that hands out loopback clients.
pub trait LoopbackServer: Send + Sync + 'static {
    /// A client of a user in `system:masters`, with a field manager.
    fn loopback(self: Arc<Self>, user: &str, field_manager: &str) -> Arc<dyn Loopback>;

    /// The same for a user that is held to its roles; a service account is in its usual groups. The default is for a
    /// server without authorization.
    fn unprivileged_loopback(self: Arc<Self>, user: &str, field_manager: &str) -> Arc<dyn Loopback> {
        self.loopback(user, field_manager)
    }
}
