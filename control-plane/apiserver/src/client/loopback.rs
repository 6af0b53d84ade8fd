//! [`Client`] as the [`Loopback`] that controllers and the scheduler are written against.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::RwLock;
use skiff_kube::cache::{ControllerRef, IndexQuery, RawEvent, RawObject, WatchCache};
use skiff_kube::dynamic::ApiResource;
use skiff_kube::metadata::{MetadataEvent, MetadataWatch};
use skiff_kube::{ByteStream, Error, Loopback, LoopbackServer, ObjectKey, Request, Written};

use super::Client;
use crate::cache::{Cache, CacheWatcher, Change, IndexBy};
use crate::offload;
use crate::ownership::MetadataFeed;
use crate::resource::Resource;
use crate::selector::node_name_field;
use crate::server::ApiServer;
use crate::storage::Stored;

impl LoopbackServer for ApiServer {
    fn loopback(self: Arc<Self>, user: &str, field_manager: &str) -> Arc<dyn Loopback> {
        Arc::new(Client::new(self, user, field_manager))
    }

    fn unprivileged_loopback(self: Arc<Self>, user: &str, field_manager: &str) -> Arc<dyn Loopback> {
        let user = self.component_user(user);
        Arc::new(Client { server: self, user, manager: field_manager.to_owned() })
    }
}

#[async_trait]
impl skiff_kube::Client for Client {
    async fn send(&self, request: Request) -> Result<Bytes, Error> {
        Ok(self.write(request).await?.body)
    }

    async fn watch(&self, path: String) -> Result<ByteStream, Error> {
        self.server.stream(&self.user, &path).await
    }
}

#[async_trait]
impl Loopback for Client {
    async fn write(&self, request: Request) -> Result<Written, Error> {
        let (server, ctx) = (self.server.clone(), self.writer());
        Ok(offload::run(async move { server.serve_loopback(ctx, request).await }.boxed()).await??)
    }

    fn watch_cache(&self, resource: &ApiResource) -> Result<Arc<dyn WatchCache>, Error> {
        let served =
            self.server.registry().get(&resource.group, &resource.version, &resource.plural).cloned();
        let resource = served.ok_or_else(crate::error::Error::unknown_resource)?;
        let cache = RwLock::new(self.cache(&resource)?);
        Ok(Arc::new(SharedCache { server: Arc::downgrade(&self.server), resource, cache }))
    }

    fn is_only_server(&self) -> bool {
        self.server.is_only_server()
    }

    fn watch_metadata(&self) -> Box<dyn MetadataWatch> {
        let feed = MetadataFeed::new(self.server.served.subscribe(), |resource| Arc::new(describe(resource)));
        Box::new(AllMetadata { server: self.server.clone(), feed })
    }

    fn resource(&self, group: &str, plural: &str) -> Option<ApiResource> {
        Client::resource(self, group, plural).ok().map(describe)
    }

    fn resource_for_group_kind(&self, group: &str, kind: &str) -> Option<ApiResource> {
        self.resource_of_group(group, kind).map(describe)
    }

    fn resource_for_kind(&self, api_version: &str, kind: &str) -> Option<ApiResource> {
        self.resource_of(api_version, kind).map(describe)
    }

    async fn wait_for_kind(&self, api_version: &str, kind: &str, timeout: Duration) -> Option<ApiResource> {
        self.resource_within(api_version, kind, timeout).await.map(describe)
    }
}

fn describe(resource: Arc<Resource>) -> ApiResource {
    ApiResource {
        group: resource.group.clone(),
        version: resource.version.clone(),
        kind: resource.kind.clone(),
        plural: resource.plural.clone(),
        namespaced: resource.namespaced,
        subresources: resource.subresources.iter().map(|subresource| subresource.name).collect(),
        selectable_fields: resource.fields.iter().map(|field| field.name.to_string()).collect(),
    }
}

struct AllMetadata {
    server: Arc<ApiServer>,
    feed: MetadataFeed<Arc<ApiResource>>,
}

#[async_trait]
impl MetadataWatch for AllMetadata {
    async fn next_page(&mut self) -> Result<Option<Vec<MetadataEvent>>, Error> {
        Ok(self.feed.next_page(&self.server.engine.storage).await?)
    }

    async fn next_changes(&mut self) -> Result<Option<Vec<MetadataEvent>>, Error> {
        Ok(self.feed.next_changes().await?)
    }
}

/// The watch cache of a resource, which HTTP watches read too. A change of a CRD replaces that cache: watches end,
/// and this switches to the new one, as an informer relists.
struct SharedCache {
    server: Weak<ApiServer>,
    resource: Arc<Resource>,
    cache: RwLock<Arc<Cache>>,
}

impl SharedCache {
    /// The running cache; the last one if the resource is no longer served.
    fn current(&self) -> Arc<Cache> {
        let last = self.cache.read().clone();
        if last.is_terminated() { self.successor().unwrap_or(last) } else { last }
    }

    /// The newest cache that has synced: one that has not would report every object as missing.
    fn synced(&self) -> Arc<Cache> {
        let last = self.cache.read().clone();
        let successor = last.is_terminated().then(|| self.successor()).flatten();
        let Some(cache) = successor.filter(|cache| cache.revision() > 0) else { return last };
        *self.cache.write() = cache.clone();
        cache
    }

    fn successor(&self) -> Option<Arc<Cache>> {
        let (server, Resource { group, version, plural, .. }) = (self.server.upgrade()?, &*self.resource);
        let resource = server.registry().get(group, version, plural)?.clone();
        server.engine.caches.of(&resource).ok()
    }
}

fn raw(object: Arc<Stored>) -> Arc<dyn RawObject> {
    object
}

#[async_trait]
impl WatchCache for SharedCache {
    fn get(&self, key: &ObjectKey) -> Option<Arc<dyn RawObject>> {
        self.synced().known(&self.resource.key(&key.namespace, &key.name)).map(raw)
    }

    fn list(&self, namespace: &str) -> Vec<Arc<dyn RawObject>> {
        self.synced().within(namespace).into_iter().map(raw).collect()
    }

    fn controlled_by(&self, uid: &str) -> Vec<Arc<dyn RawObject>> {
        self.synced().controlled(uid).into_iter().map(raw).collect()
    }

    fn by_index(&self, query: IndexQuery<'_>) -> Option<Vec<Arc<dyn RawObject>>> {
        let cache = self.synced();
        let objects = match query {
            IndexQuery::Labels(namespace, labels) if !namespace.is_empty() => {
                cache.with_rarest_label(namespace, labels)?
            }
            // The selectable fields of a custom resource change with its CRD.
            IndexQuery::Field(name, value) if self.resource.custom.is_none() => {
                // Name and namespace come first.
                let field = 2 + self.resource.fields.iter().position(|field| field.name == name)?;
                match Some(field) == node_name_field(&self.resource) && !value.is_empty() {
                    true => cache.on_node(value),
                    false => cache.by_index(IndexBy::Field(field), value),
                }
            }
            _ => return None,
        };
        Some(objects.into_iter().map(raw).collect())
    }

    async fn snapshot(&self) -> Result<(Vec<Arc<dyn RawObject>>, i64), Error> {
        self.wait_for(1).await?;
        let (objects, revision) = self.synced().objects("").await?;
        Ok((objects.into_iter().map(raw).collect(), revision))
    }

    fn watch(&self, after: i64) -> BoxStream<'static, Result<Vec<RawEvent>, Error>> {
        let event = |change: &Arc<Change>| RawEvent {
            revision: change.revision,
            old: change.before.clone().map(raw),
            new: change.after.clone().map(raw),
        };
        let next = move |mut watcher: CacheWatcher| async move {
            let batch = watcher.next().await.map_err(Error::from);
            Some((batch.map(|batch| batch.changes.iter().map(event).collect()), watcher))
        };
        stream::unfold(self.synced().watch(after), next).boxed()
    }

    async fn wait_until_current(&self) -> Result<(), Error> {
        Ok(self.current().wait_until_current().await?)
    }

    async fn wait_for(&self, revision: i64) -> Result<(), Error> {
        loop {
            let cache = self.current();
            tokio::select! {
                reached = cache.wait_for_revision(revision) => return Ok(reached?),
                () = cache.termination(), if !cache.is_terminated() => {}
            }
        }
    }
}

impl RawObject for Stored {
    fn name(&self) -> &str {
        Stored::name(self)
    }

    fn namespace(&self) -> &str {
        Stored::namespace(self)
    }

    fn known_uid(&self) -> Option<&str> {
        Some(self.uid())
    }

    fn revision(&self) -> i64 {
        self.revision
    }

    fn label(&self, key: &str) -> Option<&str> {
        Stored::label(self, key)
    }

    fn controller(&self) -> Option<ControllerRef<'_>> {
        Stored::controller(self).map(|owner| ControllerRef {
            kind: &owner.kind,
            name: &owner.name,
            uid: &owner.uid,
        })
    }

    fn is_deleting(&self) -> bool {
        Stored::is_deleting(self)
    }

    fn selectable_fields(&self) -> &[Box<str>] {
        // Name and namespace come first.
        &self.fields()[2..]
    }

    fn json(&self) -> &[u8] {
        Stored::json(self)
    }
}
