//! This server's writes that the storage watch has yet to deliver. An event with the very bytes of one is not decoded.
//! Only the storage watch changes the cache, so an entry that is missing or left over changes no result.
//!
//! Upstream has no counterpart.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use skiff_store_api::pb::mvccpb::KeyValue;

use super::cacher::LARGE_BYTES;
use super::{Cache, Caches};
use crate::resource::Resource;
use crate::storage::{Serialized, Stored, Uncommitted};

/// Limits for one resource, beyond which the oldest are dropped.
const MAX_WRITES: usize = 512;
const MAX_BYTES: usize = 4 << 20;

/// Oldest first, which is about the order of their events.
#[derive(Default)]
pub(super) struct PendingWrites {
    writes: VecDeque<Uncommitted>,
    bytes: usize,
}

impl PendingWrites {
    fn push(&mut self, write: Uncommitted) {
        self.bytes += write.json().len();
        self.writes.push_back(write);
        while (self.bytes > MAX_BYTES || self.writes.len() > MAX_WRITES)
            && let Some(oldest) = self.writes.pop_front()
        {
            self.bytes -= oldest.json().len();
        }
    }

    fn take(&mut self, json: &Bytes) -> Option<Uncommitted> {
        let position = self.writes.iter().position(|write| write.json() == json)?;
        self.bytes -= json.len();
        self.writes.remove(position)
    }
}

/// Withdraws a write when it is dropped.
pub(crate) struct Registration(Option<(Arc<Cache>, Bytes)>);

impl Registration {
    /// Leaves a committed write for its event.
    pub(crate) fn keep(mut self) {
        drop(self.0.take());
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some((cache, json)) = &self.0 {
            cache.pending.lock().take(json);
        }
    }
}

impl Caches {
    /// Announces the write of an object that [`Resource::is_canonical`], before its transaction.
    pub(crate) fn register(
        &self,
        resource: &Resource,
        object: &Value,
        text: &Serialized,
    ) -> Option<Registration> {
        let cache = self.filled(resource)?;
        let write = Uncommitted::new(&cache.resource, object, text)?;
        cache.pending.lock().push(write);
        Some(Registration(Some((cache, text.json().clone()))))
    }
}

impl Cache {
    /// The object of an event, if its write is registered.
    pub(super) fn take_pending(&self, kv: &KeyValue) -> Option<Stored> {
        let write = self.pending.lock().take(&kv.value)?;
        let stored = write.commit(kv.mod_revision);
        debug_assert!(
            kv.value.len() > LARGE_BYTES
                || Stored::read(&self.resource, kv).is_ok_and(|decoded| decoded.json() == stored.json()),
            "decoding {:?} changes what was registered",
            kv.key
        );
        Some(stored)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::sync::watch;

    use super::*;
    use crate::engine::Change;
    use crate::request::{RequestContext, Target};
    use crate::resource::Registry;
    use crate::server::{ApiServer, Options};
    use crate::testing;

    /// A server whose cache of pods has synced and stopped, so that writes stay pending.
    async fn server() -> (Arc<ApiServer>, Target, Arc<Cache>) {
        let options = Options {
            store: testing::store(),
            keys: testing::service_keys(),
            encryption: Default::default(),
            audit: None,
            authorities: String::new(),
            proxy: None,
            issuer: "https://kubernetes.default.svc".to_owned(),
            address: String::new(),
            reached: None,
            ranges: None,
            seats: crate::flowcontrol::SEATS,
            version: String::new(),
            stop: watch::channel(false).1,
        };
        let server = ApiServer::new(options).unwrap();
        for (plural, namespace) in [("namespaces", ""), ("serviceaccounts", "default")] {
            let resource = server.registry.get("", "v1", plural).unwrap();
            let object = json!({"apiVersion": "v1", "kind": resource.kind, "metadata": {"name": "default"}});
            server.engine.create(&RequestContext::server(), resource, namespace, object).await.unwrap();
        }
        let pod = Target::builtin(&server.registry, "", "pods", "default", "p").unwrap();
        let cache = server.engine.caches.of(&pod.resource).unwrap();
        cache.wait_for_revision(1).await.unwrap();
        server.engine.caches.0.caches.lock()["/v1/pods"].1.abort();
        (server, pod, cache)
    }

    #[tokio::test]
    async fn the_writes_of_a_pod_are_not_decoded_and_a_failed_one_is_withdrawn() {
        let (server, target, cache) = server().await;
        let (engine, ctx) = (&server.engine, RequestContext::server());
        let spec = json!({"containers": [{"name": "c", "image": "i"}]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec});
        for (subresource, patch) in [
            ("", None),
            ("", Some(json!({"metadata": {"labels": {"z": "1", "a": "2"}}}))),
            ("status", Some(json!({"status": {"phase": "Running", "podIP": "10.0.0.1"}}))),
        ] {
            let target = target.clone().with_subresource(subresource);
            let form = crate::engine::ResponseForm::Object;
            let response = match patch {
                None => engine
                    .create_persisted(&ctx, &target.resource, "default", pod.clone(), form)
                    .await
                    .unwrap(),
                Some(patch) => {
                    engine.update_persisted(&ctx, &target, &Change::Merge(patch), form).await.unwrap().0
                }
            };
            let kv = engine.storage.get("pods", "default/p", false).await.unwrap().unwrap();
            let (shared, decoded) =
                (cache.take_pending(&kv).unwrap(), Stored::read(&target.resource, &kv).unwrap());
            assert_eq!(format!("{shared:?}"), format!("{decoded:?}"));
            assert_eq!(response.object["metadata"]["uid"], shared.uid());
            assert_eq!(response.to_json().unwrap(), response.object.to_string().into_bytes());
        }
        assert_eq!(engine.create(&ctx, &target.resource, "default", pod).await.unwrap_err().code(), 409);
        assert_eq!(cache.pending.lock().bytes, 0);
    }

    #[test]
    fn what_a_read_may_change_is_not_registered() {
        let pods = Registry::builtin().get("", "v1", "pods").unwrap().clone();
        let mut pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c"}]}});
        assert!(!pods.is_canonical(&pod, None, &mut Default::default()));
        pods.set_defaults(&mut pod);
        assert!(pods.is_canonical(&pod, None, &mut Default::default()));
        let deep = (0..125).fold(json!({}), |inner, _| json!({"f:a": inner}));
        for fields in [deep, json!({"$serde_json::private::RawValue": {}})] {
            pod["metadata"]["managedFields"] = json!([{"fieldsV1": fields}]);
            assert!(Uncommitted::new(&pods, &pod, &Serialized::new(&pod).unwrap()).is_none());
        }
    }

    #[test]
    fn a_float_is_read_as_it_was_written() {
        let float = json!(6.365_985_487_985_346_4e-9);
        assert_eq!(serde_json::from_str::<Value>(&float.to_string()).unwrap(), float);
    }

    #[test]
    fn writes_without_an_event_are_bounded() {
        let maps = Registry::builtin().get("", "v1", "configmaps").unwrap().clone();
        for (size, kept) in [(1, MAX_WRITES), (MAX_BYTES / 4, 3)] {
            let map = json!({"metadata": {"name": "m"}, "data": {"k": "x".repeat(size)}});
            let (text, mut pending) = (Serialized::new(&map).unwrap(), PendingWrites::default());
            (0..=kept).for_each(|_| pending.push(Uncommitted::new(&maps, &map, &text).unwrap()));
            assert_eq!((pending.writes.len(), pending.bytes), (kept, kept * text.json().len()));
        }
    }
}
