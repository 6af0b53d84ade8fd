//! Typed reads from an API server's watch cache. Objects stay JSON there and are decoded on demand; name, labels,
//! controller and field selectors' values need no decoding.
//!
//! Upstream: `client-go/listers` and `client-go/tools/cache`.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::{BoxStream, StreamExt};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::core::{Pod, Secret};
use crate::dynamic::ApiResource;
use crate::labels::Selector;
use crate::{Error, Loopback, Object, ObjectKey};

/// The ownerReference with `controller: true`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControllerRef<'a> {
    /// The owner's kind.
    pub kind: &'a str,
    /// Its name, in the dependent's namespace.
    pub name: &'a str,
    /// Its UID.
    pub uid: &'a str,
}

/// An object in a watch cache.
pub trait RawObject: Send + Sync + fmt::Debug {
    /// Its name.
    fn name(&self) -> &str;
    /// Its namespace; empty for a cluster-scoped kind.
    fn namespace(&self) -> &str;
    /// Its UID, if that takes no decoding.
    fn known_uid(&self) -> Option<&str> {
        None
    }
    /// Its resourceVersion.
    fn revision(&self) -> i64;
    /// One of its labels.
    fn label(&self, key: &str) -> Option<&str>;
    /// Its controller.
    fn controller(&self) -> Option<ControllerRef<'_>>;
    /// Whether it has a deletionTimestamp.
    fn is_deleting(&self) -> bool;
    /// The values of its resource's [selectable fields](ApiResource::selectable_fields), in their order.
    fn selectable_fields(&self) -> &[Box<str>];
    /// Its JSON, in the storage version.
    fn json(&self) -> &[u8];
}

/// A change in a watch cache.
#[derive(Debug)]
pub struct RawEvent {
    /// The resourceVersion of the change.
    pub revision: i64,
    /// The object before; none if it was created.
    pub old: Option<Arc<dyn RawObject>>,
    /// The object after; none if it was deleted.
    pub new: Option<Arc<dyn RawObject>>,
}

/// What a watch cache may have an index for.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum IndexQuery<'a> {
    /// A namespace, and the keys and values of labels that an object must all have.
    Labels(&'a str, &'a [(&'a str, &'a str)]),
    /// The name and value of a selectable field, in all namespaces.
    Field(&'a str, &'a str),
}

/// The objects of one resource. Reads may lag behind writes.
#[async_trait]
pub trait WatchCache: Send + Sync {
    /// One object.
    fn get(&self, key: &ObjectKey) -> Option<Arc<dyn RawObject>>;
    /// The objects of a namespace; all for an empty name.
    fn list(&self, namespace: &str) -> Vec<Arc<dyn RawObject>>;
    /// The objects whose controller has this UID.
    fn controlled_by(&self, uid: &str) -> Vec<Arc<dyn RawObject>>;
    /// The objects that match, and possibly others of the namespace; `None` without an index.
    fn by_index(&self, _query: IndexQuery<'_>) -> Option<Vec<Arc<dyn RawObject>>> {
        None
    }
    /// Waits for the cache to sync; returns all objects and their resourceVersion.
    async fn snapshot(&self) -> Result<(Vec<Arc<dyn RawObject>>, i64), Error>;
    /// The changes after a resourceVersion, in batches. It never ends; after an error, list again.
    fn watch(&self, after: i64) -> BoxStream<'static, Result<Vec<RawEvent>, Error>>;
    /// Waits until a write to this resource is visible.
    async fn wait_for(&self, revision: i64) -> Result<(), Error>;
    /// Waits until every write is visible that the datastore has committed by now, whoever made it. The default is for
    /// a cache that does not lag.
    async fn wait_until_current(&self) -> Result<(), Error> {
        self.wait_for(1).await
    }
}

/// A cached object of the kind `K`, not decoded yet.
pub struct Cached<K>(Arc<dyn RawObject>, PhantomData<fn() -> K>);

impl<K> Cached<K> {
    /// Takes an object for one of the kind `K`.
    pub fn new(raw: Arc<dyn RawObject>) -> Self {
        Cached(raw, PhantomData)
    }

    /// Its namespace and name.
    pub fn key(&self) -> ObjectKey {
        ObjectKey::new(self.namespace(), self.name())
    }

    /// Decodes the fields that `T` has, which is several times cheaper than [`Cached::decode`] for a few.
    pub fn project<T: DeserializeOwned>(&self) -> Result<T, Error> {
        crate::decode(self.json()).map_err(|error| undecodable(&*self.0, &error))
    }

    /// Its UID.
    pub fn uid(&self) -> Result<String, Error> {
        #[derive(Deserialize)]
        struct Partial {
            metadata: Metadata,
        }
        #[derive(Deserialize)]
        struct Metadata {
            #[serde(default)]
            uid: String,
        }
        match self.known_uid() {
            Some(uid) => Ok(uid.to_owned()),
            None => Ok(self.project::<Partial>()?.metadata.uid),
        }
    }
}

fn undecodable(raw: &dyn RawObject, error: &serde_json::Error) -> Error {
    Error::Decode(format!("{}: {error}", ObjectKey::new(raw.namespace(), raw.name())))
}

impl<K: Object> Cached<K> {
    /// The object, without its `managedFields`.
    pub fn decode(&self) -> Result<K, Error> {
        crate::raw::decode_unmanaged(self.json()).map_err(|error| undecodable(&*self.0, &error))
    }
}

impl<K> Deref for Cached<K> {
    type Target = dyn RawObject;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl<K> Clone for Cached<K> {
    fn clone(&self) -> Self {
        Cached::new(self.0.clone())
    }
}

impl<K> fmt::Debug for Cached<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.key(), self.revision())
    }
}

/// An object was added, updated or deleted.
#[derive(Debug)]
pub struct WatchEvent<K> {
    /// The resourceVersion of the change.
    pub revision: i64,
    /// The object before; none if it was added.
    pub old: Option<Cached<K>>,
    /// The object after; none if it was deleted.
    pub new: Option<Cached<K>>,
}

impl<K> WatchEvent<K> {
    /// The event for an object of the initial list.
    pub fn added(object: Cached<K>, revision: i64) -> Self {
        WatchEvent { revision, old: None, new: Some(object) }
    }

    /// The old and the new object, where they exist.
    pub fn objects(&self) -> impl Iterator<Item = &Cached<K>> {
        self.old.iter().chain(&self.new)
    }

    /// The key of the object itself, as a controller's list of keys to reconcile.
    pub fn keys(&self) -> Vec<ObjectKey> {
        self.objects().last().map(Cached::key).into_iter().collect()
    }
}

impl<K> From<RawEvent> for WatchEvent<K> {
    fn from(RawEvent { revision, old, new }: RawEvent) -> Self {
        WatchEvent { revision, old: old.map(Cached::new), new: new.map(Cached::new) }
    }
}

/// The cached objects of the kind `K`.
pub struct Lister<K> {
    pub(crate) resource: Arc<ApiResource>,
    pub(crate) cache: Arc<dyn WatchCache>,
    kind: PhantomData<fn() -> K>,
}

impl<K> Clone for Lister<K> {
    fn clone(&self) -> Self {
        Lister { resource: self.resource.clone(), cache: self.cache.clone(), kind: PhantomData }
    }
}

impl<K: Object> Lister<K> {
    /// The lister of a built-in kind.
    pub fn new(client: &Arc<dyn Loopback>) -> Result<Self, Error> {
        let unserved = || Error::not_found(format!("{} {} is not served", K::API_VERSION, K::KIND));
        Lister::of(client, client.resource_for_kind(K::API_VERSION, K::KIND).ok_or_else(unserved)?)
    }
}

impl Lister<Value> {
    /// The lister of a resource that is known only at run time.
    pub fn dynamic(client: &Arc<dyn Loopback>, resource: ApiResource) -> Result<Self, Error> {
        Lister::of(client, resource)
    }
}

impl<K: 'static> Lister<K> {
    fn of(client: &Arc<dyn Loopback>, resource: ApiResource) -> Result<Self, Error> {
        Ok(Lister { cache: client.watch_cache(&resource)?, resource: Arc::new(resource), kind: PhantomData })
    }

    fn field<'a>(&self, object: &'a Cached<K>, name: &str) -> &'a str {
        let index = self.resource.selectable_fields.iter().position(|field| field == name);
        index.and_then(|index| object.selectable_fields().get(index)).map_or("", |value| value)
    }

    /// Its resource.
    pub fn resource(&self) -> &ApiResource {
        &self.resource
    }

    /// One object.
    pub fn get(&self, key: &ObjectKey) -> Option<Cached<K>> {
        self.cache.get(key).map(Cached::new)
    }

    /// The objects of a namespace, by name; all for an empty one.
    pub fn list(&self, namespace: &str) -> Vec<Cached<K>> {
        self.cache.list(namespace).into_iter().map(Cached::new).collect()
    }

    /// Those that a selector matches. Unless it requires one value of some label, that takes a scan.
    pub fn select(&self, namespace: &str, selector: &Selector) -> Vec<Cached<K>> {
        let indexed = self.cache.by_index(IndexQuery::Labels(namespace, &selector.required_labels()));
        let objects = indexed.unwrap_or_else(|| self.cache.list(namespace)).into_iter();
        objects.filter(|object| selector.matches(|key| object.label(key))).map(Cached::new).collect()
    }

    fn with_field(&self, name: &str, value: &str) -> Vec<Cached<K>> {
        let objects =
            self.cache.by_index(IndexQuery::Field(name, value)).unwrap_or_else(|| self.cache.list(""));
        objects.into_iter().map(Cached::new).filter(|object| self.field(object, name) == value).collect()
    }

    /// All objects, by namespace and name.
    pub fn all(&self) -> Vec<Cached<K>> {
        self.list("")
    }

    /// The objects whose controller has this UID.
    pub fn controlled_by(&self, uid: &str) -> Vec<Cached<K>> {
        self.cache.controlled_by(uid).into_iter().map(Cached::new).collect()
    }

    /// Waits for the initial list.
    pub async fn wait_for_sync(&self) -> Result<(), Error> {
        self.cache.wait_for(1).await
    }

    /// Waits until it shows all that the datastore has committed by now.
    #[doc(hidden)]
    pub async fn wait_until_current(&self) -> Result<(), Error> {
        self.cache.wait_until_current().await
    }

    /// Waits for the initial list; returns all objects and their resourceVersion.
    pub async fn snapshot(&self) -> Result<(Vec<Cached<K>>, i64), Error> {
        let (objects, revision) = self.cache.snapshot().await?;
        Ok((objects.into_iter().map(Cached::new).collect(), revision))
    }

    /// The events after a resourceVersion, in batches. It never ends; after an error, list again.
    pub fn events_after(&self, revision: i64) -> BoxStream<'static, Result<Vec<WatchEvent<K>>, Error>> {
        self.cache
            .watch(revision)
            .map(|events| Ok(events?.into_iter().map(WatchEvent::from).collect()))
            .boxed()
    }
}

impl<K: Object> Lister<K> {
    /// One object, decoded.
    pub fn get_decoded(&self, key: &ObjectKey) -> Result<Option<K>, Error> {
        self.get(key).map(|cached| cached.decode()).transpose()
    }
}

impl Lister<Pod> {
    /// A pod's `spec.nodeName`; empty until it is scheduled.
    pub fn node_name<'a>(&self, pod: &'a Cached<Pod>) -> &'a str {
        self.field(pod, "spec.nodeName")
    }

    /// The pods that are bound to a node.
    pub fn on_node(&self, node: &str) -> Vec<Cached<Pod>> {
        self.with_field("spec.nodeName", node)
    }

    /// The pods whose phase is Succeeded or Failed.
    pub fn terminal(&self) -> Vec<Cached<Pod>> {
        ["Succeeded", "Failed"].into_iter().flat_map(|phase| self.with_field("status.phase", phase)).collect()
    }

    /// Whether a pod's phase is Succeeded or Failed.
    pub fn is_terminal(&self, pod: &Cached<Pod>) -> bool {
        matches!(self.field(pod, "status.phase"), "Succeeded" | "Failed")
    }
}

impl Lister<Secret> {
    /// A Secret's `type`.
    pub fn secret_type<'a>(&self, secret: &'a Cached<Secret>) -> &'a str {
        self.field(secret, "type")
    }
}
