//! The controller loop on informers and a workqueue, and the writes that reconciles share. `skiff_kube::controller`
//! needs the API server in its own process. Upstream: controller-runtime.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, select_all};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_kube::dynamic::ApiResource;
use skiff_kube::informer::{Change, Informer};
use skiff_kube::meta::{DeleteOptions, ObjectMeta};
use skiff_kube::recovery::recover;
use skiff_kube::workqueue::WorkQueue;
use skiff_kube::{Api, Backoff, Client, Metadata, Object, ObjectKey, Patch, Resource, Selector};

use crate::Error;
use crate::names::{CLUSTER_LABEL, COMPONENT_LABEL};

/// The delays before a failed reconcile is retried.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(30));
/// How often it is logged that an informer cannot list.
const SYNC_WARNING: Duration = Duration::from_secs(10);
const FIELD_MANAGER: &str = "skiff-cluster";

pub(crate) type Queue = Arc<WorkQueue<ObjectKey>>;
/// The delay after which to reconcile again even without an event, if any.
pub(crate) type Reconciled = Result<Option<Duration>, Error>;

pub(crate) fn queue() -> Queue {
    Arc::new(WorkQueue::new(RETRY))
}

/// Starts an informer whose every change queues some keys.
pub(crate) fn watch<K: Object, Keys: IntoIterator<Item = ObjectKey>>(
    api: Api<K>,
    selector: Selector,
    queue: &Queue,
    keys_for_event: impl Fn(&K) -> Keys + Send + 'static,
) -> Informer<K> {
    watch_with(api, selector, |_| {}, queue, keys_for_event)
}

/// The same for an informer that stores objects as `transform` leaves them.
pub(crate) fn watch_with<K: Object, Keys: IntoIterator<Item = ObjectKey>>(
    api: Api<K>,
    selector: Selector,
    transform: fn(&mut K),
    queue: &Queue,
    keys_for_event: impl Fn(&K) -> Keys + Send + 'static,
) -> Informer<K> {
    let queue = queue.clone();
    Informer::with_transform(api, selector, transform, move |change| {
        if let Change::Applied(object) | Change::Deleted(object) = change {
            keys_for_event(object).into_iter().for_each(|key| queue.add(key));
        }
    })
}

/// Waits for an informer's first list.
pub(crate) async fn synced<K: Object>(informer: &Informer<K>) {
    while let Err(error) = informer.wait_for_sync(SYNC_WARNING).await {
        tracing::warn!(kind = K::KIND, %error, "cannot list; retrying");
    }
}

/// Reconciles the keys of a queue, so many at a time.
pub(crate) async fn work<'a>(
    name: &'static str,
    queue: &'a Queue,
    workers: usize,
    reconcile: impl Fn(ObjectKey) -> BoxFuture<'a, Reconciled>,
) -> Infallible {
    let worker = || async {
        loop {
            let item = queue.get().await;
            let key = item.key.clone();
            let result = recover(async { Ok::<_, skiff_kube::Error>(reconcile(key.clone()).await) }).await;
            match result.map_err(Error::from).flatten() {
                Ok(requeue_after) => {
                    queue.forget(&key);
                    requeue_after.into_iter().for_each(|delay| queue.add_after(key.clone(), delay));
                }
                Err(error) => {
                    match error.is_race() {
                        true => tracing::debug!(controller = name, %key, %error, "object changed; requeued"),
                        false => {
                            tracing::warn!(controller = name, %key, %error, "reconcile failed; requeued")
                        }
                    }
                    queue.add_rate_limited(key);
                }
            }
        }
    };
    select_all((0..workers).map(|_| Box::pin(worker()))).await.0
}

/// The resource of a kind, for requests about one that is no [`Object`].
pub(crate) fn resource<K: Resource>() -> ApiResource {
    dynamic(K::GROUP, K::VERSION, K::KIND, K::URL_PATH_SEGMENT)
}

/// A resource whose objects are namespaced if their key has a namespace.
pub(crate) fn dynamic(group: &str, version: &str, kind: &str, plural: &str) -> ApiResource {
    ApiResource {
        group: group.to_owned(),
        version: version.to_owned(),
        kind: kind.to_owned(),
        plural: plural.to_owned(),
        namespaced: true,
        subresources: Vec::new(),
        selectable_fields: Vec::new(),
    }
}

/// A forced server-side apply; returns the object's JSON.
pub(crate) async fn apply<K: Resource + Metadata<Ty = ObjectMeta> + Serialize>(
    client: &Arc<dyn Client>,
    object: &K,
) -> Result<bytes::Bytes, Error> {
    let ObjectMeta { namespace, name, .. } = object.metadata();
    let key = ObjectKey::new(namespace.as_deref().unwrap_or_default(), name.as_deref().unwrap_or_default());
    apply_value(client, &resource::<K>(), &key, serde_json::to_value(object)?).await
}

pub(crate) async fn apply_value(
    client: &Arc<dyn Client>,
    resource: &ApiResource,
    key: &ObjectKey,
    mut object: Value,
) -> Result<bytes::Bytes, Error> {
    object["apiVersion"] = resource.api_version().into();
    object["kind"] = resource.kind.as_str().into();
    Ok(client.send(resource.apply(key, FIELD_MANAGER, &object)).await?)
}

/// Deletes whatever has this key, if anything.
pub(crate) async fn delete_key(
    client: &Arc<dyn Client>,
    resource: &ApiResource,
    key: &ObjectKey,
) -> Result<(), Error> {
    let options = DeleteOptions { propagation_policy: Some("Background".to_owned()), ..Default::default() };
    unless_gone(client.send(resource.delete(key, &options)?).await)
}

/// Deletes the object with this key, if it has the labels of one that was made for the cluster.
pub(crate) async fn delete_own(
    client: &Arc<dyn Client>,
    resource: &ApiResource,
    key: &ObjectKey,
    cluster: &str,
) -> Result<(), Error> {
    #[derive(Deserialize)]
    struct Found {
        metadata: ObjectMeta,
    }
    let body = match client.send(resource.get(key, "")).await {
        Err(error) if error.is_not_found() => return Ok(()),
        body => body?,
    };
    let Found { metadata } = serde_json::from_slice(&body)?;
    let labels = metadata.labels.unwrap_or_default();
    if labels.get(CLUSTER_LABEL).is_none_or(|name| name != cluster) || !labels.contains_key(COMPONENT_LABEL) {
        return Ok(());
    }
    let options = skiff_kube::controller::delete_options(metadata.uid.as_deref().unwrap_or_default());
    unless_gone(client.send(resource.delete(key, &options)?).await)
}

/// Deletes this object, and none that has replaced it.
pub(crate) async fn delete<K: Object>(client: &Arc<dyn Client>, object: &K) -> Result<(), Error> {
    match object.is_deleting() {
        true => Ok(()),
        false => delete_within(client, object, None).await,
    }
}

/// The same with a grace period, which may shorten that of an earlier deletion.
pub(crate) async fn delete_within<K: Object>(
    client: &Arc<dyn Client>,
    object: &K,
    grace_period_seconds: Option<i64>,
) -> Result<(), Error> {
    let options =
        DeleteOptions { grace_period_seconds, ..skiff_kube::controller::delete_options(object.uid()) };
    unless_gone(Api::<K>::namespaced(client, object.namespace()).delete(object.name(), &options).await)
}

fn unless_gone<T>(result: Result<T, skiff_kube::Error>) -> Result<(), Error> {
    match result {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Patches what `change` changes in an object or its subresource; a stale `known` is a conflict.
pub(crate) async fn modify<K: Object>(
    client: &Arc<dyn Client>,
    known: &K,
    subresource: &str,
    change: impl FnOnce(&mut K),
) -> Result<K, Error> {
    let mut changed = known.clone();
    change(&mut changed);
    let Some(patch) = Patch::between(known, &changed) else { return Ok(changed) };
    Ok(K::decode(&client.send(resource::<K>().patch(&known.key(), subresource, &patch)).await?)?)
}
