//! The untyped client for code in this process: the same engine and admission as behind HTTP, without the
//! transport. Controllers and the scheduler use it as a [`skiff_kube::Loopback`].
//!
//! Listers read the watch caches, which may lag behind a write; [`Cache::reaches`] waits for one.
//!
//! Futures are boxed, so that the engine is compiled here and not again in each caller.
//!
//! Upstream: the API server's loopback client.

mod loopback;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::{Value, json};

use crate::auth::{Question, User};
use crate::cache::Cache;
use crate::engine::{Change, DeleteOptions, Deleted, RequestContext, Target};
use crate::error::{Error, Result};
use crate::ownership::Ownership;
use crate::resource::Resource;
use crate::server::ApiServer;

/// Makes requests as a user in `system:masters`.
#[derive(Clone)]
pub struct Client {
    server: Arc<ApiServer>,
    user: User,
    manager: String,
}

impl Client {
    /// A client with a user name and a field manager.
    #[must_use]
    pub fn new(server: Arc<ApiServer>, user: &str, manager: &str) -> Client {
        let user = User { name: user.to_owned(), ..User::server() };
        Client { server, user, manager: manager.to_owned() }
    }

    fn writer(&self) -> RequestContext {
        let user = match self.user.is_master() {
            true => self.user.clone(),
            // Its ServiceAccount may have been created, or replaced, since.
            false => self.server.component_user(&self.user.name),
        };
        RequestContext { user, manager: self.manager.clone(), ..RequestContext::server() }
    }

    /// A resource in its group's preferred version.
    ///
    /// # Errors
    /// 404: it is not served.
    pub fn resource(&self, group: &str, plural: &str) -> Result<Arc<Resource>> {
        let registry = self.server.registry();
        let mut all = registry.iter();
        let found = all.find(|resource| resource.group == group && resource.plural == plural);
        found.cloned().ok_or_else(Error::unknown_resource)
    }

    /// The stored resource of a kind, in its group's preferred version.
    #[must_use]
    pub fn resource_of_group(&self, group: &str, kind: &str) -> Option<Arc<Resource>> {
        let registry = self.server.registry();
        let mut stored = registry.iter().filter(|resource| resource.storage.is_some());
        stored.find(|resource| resource.group == group && resource.kind == kind).cloned()
    }

    /// The resource of a kind.
    #[must_use]
    pub fn resource_of(&self, api_version: &str, kind: &str) -> Option<Arc<Resource>> {
        self.server.registry().of_kind(api_version, kind).cloned()
    }

    /// The same, waiting up to `timeout` for the kind to be served.
    pub fn resource_within<'a>(
        &'a self,
        api_version: &'a str,
        kind: &'a str,
        timeout: Duration,
    ) -> BoxFuture<'a, Option<Arc<Resource>>> {
        async move {
            let mut served = self.server.served.subscribe();
            let known = served.wait_for(|registry| registry.of_kind(api_version, kind).is_some());
            let registry = tokio::time::timeout(timeout, known).await.ok()?.ok()?;
            registry.of_kind(api_version, kind).cloned()
        }
        .boxed()
    }

    /// The watch cache of a resource.
    ///
    /// # Errors
    /// 405: the resource is not stored.
    pub fn cache(&self, resource: &Arc<Resource>) -> Result<Arc<Cache>> {
        self.server.engine.caches.of(resource)
    }

    /// The ownerReference graph of all resources, with the watch that updates it.
    ///
    /// # Errors
    /// Datastore errors.
    pub fn ownership(&self) -> BoxFuture<'_, Result<Ownership>> {
        Ownership::read(&self.server.engine.storage, self.server.served.subscribe()).boxed()
    }

    /// Whether a request is authorized.
    ///
    /// # Errors
    /// The RBAC rules have not synced yet.
    pub fn allows<'a>(&'a self, question: &'a Question<'a>) -> BoxFuture<'a, Result<bool>> {
        self.server.authorizer.allows(question).boxed()
    }

    /// A GET of any path, including those of aggregated APIs such as the metrics API.
    ///
    /// # Errors
    /// 404: the path is not served. 503: its APIService is unavailable. Others as over HTTP.
    pub fn ask<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value>> {
        self.server.ask(&self.user, skiff_kube::Request::get(path.to_owned()))
    }

    /// Reads an object from the datastore, not from a cache.
    ///
    /// # Errors
    /// 404: it does not exist. Datastore errors.
    pub fn get<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Value>> {
        async move { self.server.engine.get(target, false).await?.value() }.boxed()
    }

    /// Creates an object.
    ///
    /// # Errors
    /// As over HTTP.
    pub fn create<'a>(
        &'a self,
        resource: &'a Arc<Resource>,
        namespace: &'a str,
        object: Value,
    ) -> BoxFuture<'a, Result<Value>> {
        async move { self.server.engine.create(&self.writer(), resource, namespace, object).await }.boxed()
    }

    /// Updates an object or a subresource. `edit` gets the live object, and is called again after a conflict.
    /// An unchanged object is not written.
    ///
    /// # Errors
    /// 404: it does not exist. Those of `edit`. Others as over HTTP.
    pub fn edit<'a>(
        &'a self,
        target: &'a Target,
        edit: impl Fn(&mut Value) -> Result<()> + Send + Sync + 'static,
    ) -> BoxFuture<'a, Result<Value>> {
        self.change(target, Change::edit(edit))
    }

    fn change<'a>(&'a self, target: &'a Target, change: Change) -> BoxFuture<'a, Result<Value>> {
        async move { Ok(self.server.engine.update(&self.writer(), target, &change).await?.0) }.boxed()
    }

    /// A forced server-side apply.
    ///
    /// # Errors
    /// As over HTTP.
    pub fn apply<'a>(&'a self, target: &'a Target, configuration: Value) -> BoxFuture<'a, Result<Value>> {
        self.change(target, Change::Apply { configuration, force: true })
    }

    /// Deletes an object, or starts its graceful deletion.
    ///
    /// # Errors
    /// 404: it does not exist. Others as over HTTP.
    pub fn delete<'a>(
        &'a self,
        target: &'a Target,
        options: &'a DeleteOptions,
    ) -> BoxFuture<'a, Result<Deleted>> {
        async move { self.server.engine.delete(&self.writer(), target, options).await }.boxed()
    }

    /// Binds a pod to a node.
    ///
    /// # Errors
    /// 404: it does not exist. 409: it has another UID, is being deleted, or is bound already.
    pub fn bind<'a>(&'a self, pod: &'a Target, uid: &str, node: &str) -> BoxFuture<'a, Result<()>> {
        let binding = json!({ "metadata": { "uid": uid }, "target": { "kind": "Node", "name": node } });
        async move {
            self.server.bind(&pod.clone().below("binding"), &self.writer(), &binding).await.map(drop)
        }
        .boxed()
    }
}
