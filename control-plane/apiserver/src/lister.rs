//! Access to API objects for admission plugins and authenticators, which sit below the engine.
//!
//! Upstream they get informer listers and the loopback client from `k8s.io/apiserver/pkg/admission/initializer`.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use crate::cache::Caches;
use crate::error::Result;
use crate::request::Target;
use crate::resource::Resource;
use crate::storage::Stored;

/// Reads objects of any resource.
#[async_trait]
pub trait Listers: Sync {
    /// The watch caches.
    fn caches(&self) -> &Caches;

    /// Reads one object from storage; `stale` allows a serializable read.
    ///
    /// # Errors
    /// 404 if it does not exist; storage errors.
    async fn get(&self, target: &Target, stale: bool) -> Result<Stored>;

    /// The same without a copy of what the watch cache holds.
    ///
    /// # Errors
    /// As [`Listers::get`].
    async fn get_shared(&self, target: &Target, stale: bool) -> Result<Arc<Stored>> {
        self.get(target, stale).await.map(Arc::new)
    }

    /// Makes later reads go to storage, even for objects that this request has read already.
    fn invalidate(&self) {}

    /// The client for the few writes: quota usage, auto-provisioned namespaces, a legacy token's last use.
    fn client(&self) -> &dyn WriteClient;
}

/// Mutates an object in place. It runs again after each write conflict.
pub type Mutator = Box<dyn Fn(&mut Value) -> Result<()> + Send + Sync>;

/// Writes as the API server itself. The writes pass admission like any other.
#[async_trait]
pub trait WriteClient: Sync {
    /// Creates an object.
    ///
    /// # Errors
    /// 409 if it exists; validation, admission and storage errors.
    async fn create(&self, resource: &Arc<Resource>, namespace: &str, object: Value) -> Result<()>;

    /// Updates an object or a subresource, retrying on conflict.
    ///
    /// # Errors
    /// 404 if it does not exist; those of `mutate`; validation, admission and storage errors.
    async fn update(&self, target: &Target, mutate: Mutator) -> Result<()>;
}
