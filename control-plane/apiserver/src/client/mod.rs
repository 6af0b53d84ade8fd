//! The API for programs in this process, as controllers and the scheduler: the same engine and
//! the same admission as behind HTTP, without the way there.
//!
//! Reads come from the caches that all watches share. They may lag behind a write: who must see
//! it waits with [`Cache::reaches`].
//!
//! What is asked is boxed, so that the engine is compiled here, and not once more wherever it is asked.

mod loopback;

use std::sync::Arc;
use std::time::Duration;

use axum::http::Method;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::{Value, json};

use crate::auth::{Question, User};
use crate::cache::Cache;
use crate::engine::{Change, DeleteOptions, Deleted, Target, Writer};
use crate::error::{Error, Result};
use crate::ownership::Ownership;
use crate::resource::Resource;
use crate::server::ApiServer;

/// Speaks to the API as somebody. It may everything.
#[derive(Clone)]
pub struct Client {
    server: Arc<ApiServer>,
    user: User,
    manager: String,
}

impl Client {
    /// One that is called `user`, and manages fields as `manager`.
    #[must_use]
    pub fn new(server: Arc<ApiServer>, user: &str, manager: &str) -> Client {
        let user = User { name: user.to_owned(), ..User::server() };
        Client { server, user, manager: manager.to_owned() }
    }

    fn writer(&self) -> Writer {
        Writer { user: self.user.clone(), manager: self.manager.clone(), ..Writer::server() }
    }

    /// A resource in the version of its group that is preferred.
    ///
    /// # Errors
    /// 404: there is none.
    pub fn resource(&self, group: &str, plural: &str) -> Result<Arc<Resource>> {
        let registry = self.server.registry();
        let mut all = registry.iter();
        let found = all.find(|resource| resource.group == group && resource.plural == plural);
        found.cloned().ok_or_else(Error::unknown_resource)
    }

    /// The resource whose objects are of a kind of a group, in the version that is preferred.
    #[must_use]
    pub fn resource_of_group(&self, group: &str, kind: &str) -> Option<Arc<Resource>> {
        let registry = self.server.registry();
        let mut kept = registry.iter().filter(|resource| resource.storage.is_some());
        kept.find(|resource| resource.group == group && resource.kind == kind).cloned()
    }

    /// The resource whose objects are of a kind.
    #[must_use]
    pub fn resource_of(&self, api_version: &str, kind: &str) -> Option<Arc<Resource>> {
        self.server.registry().of_kind(api_version, kind).cloned()
    }

    /// The same, where it may take a moment until the kind is served: so long this waits.
    pub fn resource_within<'a>(
        &'a self,
        api_version: &'a str,
        kind: &'a str,
        patience: Duration,
    ) -> BoxFuture<'a, Option<Arc<Resource>>> {
        async move {
            let mut served = self.server.served.subscribe();
            let known = served.wait_for(|registry| registry.of_kind(api_version, kind).is_some());
            let registry = tokio::time::timeout(patience, known).await.ok()?.ok()?;
            registry.of_kind(api_version, kind).cloned()
        }
        .boxed()
    }

    /// The newest objects of a resource, and their changes.
    ///
    /// # Errors
    /// 405: nothing is kept of it.
    pub fn cache(&self, resource: &Arc<Resource>) -> Result<Arc<Cache>> {
        self.server.engine.caches.of(resource)
    }

    /// Which objects belong to which, over all resources, and what changes about that.
    ///
    /// # Errors
    /// The store's.
    pub fn ownership(&self) -> BoxFuture<'_, Result<Ownership>> {
        Ownership::read(&self.server.engine.storage, self.server.served.subscribe()).boxed()
    }

    /// Whether somebody may do something.
    ///
    /// # Errors
    /// The roles are not known yet.
    pub fn allows<'a>(&'a self, question: &'a Question<'a>) -> BoxFuture<'a, Result<bool>> {
        self.server.authorizer.allows(question).boxed()
    }

    /// What the API answers at a path, whoever serves that: metrics, say, that another program has.
    ///
    /// # Errors
    /// 404: nobody serves it. 503: who does cannot be reached. As over HTTP.
    pub fn ask<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Value>> {
        self.server.ask(&self.user, Method::GET, path)
    }

    /// An object as it is now, and not as a cache knows it.
    ///
    /// # Errors
    /// 404: it is not there. The store's.
    pub fn get<'a>(&'a self, target: &'a Target) -> BoxFuture<'a, Result<Value>> {
        async move { self.server.engine.get(target, false).await?.value() }.boxed()
    }

    /// Makes an object.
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

    /// Changes an object, or what is below it. `edit` gets it as it is, again where somebody else
    /// was faster. What stays the same is not written.
    ///
    /// # Errors
    /// 404: it is not there. Those of `edit`. As over HTTP.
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

    /// Sees to it that an object is there and has these fields, whoever managed them before: as
    /// server-side apply with force.
    ///
    /// # Errors
    /// As over HTTP.
    pub fn apply<'a>(&'a self, target: &'a Target, configuration: Value) -> BoxFuture<'a, Result<Value>> {
        self.change(target, Change::Apply { configuration, force: true })
    }

    /// Deletes an object, or begins to.
    ///
    /// # Errors
    /// 404: it is not there. As over HTTP.
    pub fn delete<'a>(
        &'a self,
        target: &'a Target,
        options: &'a DeleteOptions,
    ) -> BoxFuture<'a, Result<Deleted>> {
        async move { self.server.engine.delete(&self.writer(), target, options).await }.boxed()
    }

    /// Gives a pod to a node.
    ///
    /// # Errors
    /// 404: it is not there. 409: it is another one, on its way out, or on a node already.
    pub fn bind<'a>(&'a self, pod: &'a Target, uid: &str, node: &str) -> BoxFuture<'a, Result<()>> {
        let binding = json!({ "metadata": { "uid": uid }, "target": { "kind": "Node", "name": node } });
        async move {
            self.server.bind(&pod.clone().below("binding"), &self.writer(), &binding).await.map(drop)
        }
        .boxed()
    }
}
