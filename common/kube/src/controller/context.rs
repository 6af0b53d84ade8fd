//! The writes and events of one reconcile. Upstream: the typed clients with `retry.RetryOnConflict`.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::pacing::Writes;
use crate::cache::WatchCache;
use crate::events::Recorder;
use crate::meta::{DeleteOptions, Preconditions};
use crate::{Error, HasStatus, Lister, Loopback, Object, ObjectKey, Patch, Request};

/// How often a modification is tried while others keep writing the object.
const CONFLICT_RETRIES: usize = 16;

/// What one reconcile writes through. It remembers the resourceVersions of its writes, so that the next
/// reconcile of the key sees them in the cache.
pub struct ReconcileContext {
    client: Arc<dyn Loopback>,
    recorder: Recorder,
    /// The newest revision written to each resource.
    unseen: Mutex<Vec<(Arc<dyn WatchCache>, i64)>>,
    writes: Mutex<Writes>,
}

/// Options that delete the object with this UID and no other, and its dependents in the background.
pub fn delete_options(uid: &str) -> DeleteOptions {
    DeleteOptions {
        preconditions: Some(Preconditions { uid: Some(uid.to_owned()), resource_version: None }),
        propagation_policy: Some("Background".to_owned()),
        ..DeleteOptions::default()
    }
}

impl ReconcileContext {
    /// A context that has written nothing yet.
    pub fn new(client: Arc<dyn Loopback>, recorder: Recorder) -> ReconcileContext {
        ReconcileContext { client, recorder, unseen: Mutex::default(), writes: Mutex::default() }
    }

    pub(super) fn into_writes(self) -> Writes {
        self.writes.into_inner()
    }

    /// Reports that the object had `before` dependents, and that this reconcile created more. Those beyond the most that
    /// it has had count only against the controller's rate limit, not against the object's default one.
    pub fn report_growth(&self, before: usize, created: usize) {
        self.writes.lock().growth = before..before.saturating_add(created);
    }

    /// Reports that this reconcile reads so many objects. After hundreds, the key's next one waits in proportion, so
    /// that an event of each of them does not cause a read of all.
    pub fn report_scan(&self, objects: usize) {
        self.writes.lock().scanned += objects;
    }

    /// The client, for live reads and for writes that no lister has to see.
    pub fn client(&self) -> &Arc<dyn Loopback> {
        &self.client
    }

    /// The recorder, whose component is the controller.
    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Records an event of type Normal.
    pub fn normal(&self, object: &impl Object, reason: &str, message: impl Into<String>) {
        self.recorder.normal(&object.versioned_reference(), reason, message);
    }

    /// Records an event of type Warning.
    pub fn warning(&self, object: &impl Object, reason: &str, message: impl Into<String>) {
        self.recorder.warning(&object.versioned_reference(), reason, message);
    }

    /// Sends a write to a lister's resource; returns the response's JSON.
    pub async fn write<K>(&self, lister: &Lister<K>, request: Request) -> Result<Bytes, Error> {
        self.write_to(&lister.cache, request).await
    }

    async fn write_to(&self, cache: &Arc<dyn WatchCache>, request: Request) -> Result<Bytes, Error> {
        self.writes.lock().attempts += 1;
        let written = self.client.write(request).await?;
        self.writes.lock().revisions.insert(written.revision);
        let mut unseen = self.unseen.lock();
        match unseen.iter_mut().find(|(known, _)| Arc::ptr_eq(known, cache)) {
            Some((_, newest)) => *newest = written.revision.max(*newest),
            None => unseen.push((cache.clone(), written.revision)),
        }
        Ok(written.body)
    }

    /// Reads an object from the datastore, not from the cache.
    pub async fn get_live<K: Object>(&self, lister: &Lister<K>, key: &ObjectKey) -> Result<K, Error> {
        Ok(K::decode(&self.client.send(lister.resource.get(key, "")).await?)?)
    }

    /// Creates an object in the namespace that its metadata names.
    pub async fn create<K: Object>(&self, lister: &Lister<K>, object: &K) -> Result<K, Error> {
        Ok(K::decode(
            &self.write(lister, lister.resource.create(object.namespace(), object.encode())).await?,
        )?)
    }

    /// Patches what `change` changes in an object, and returns the result; nothing is written where it changes
    /// nothing. If `known` is stale, `change` is called again with the live object. An object that was replaced
    /// by another of its name is a conflict.
    pub async fn modify<K: Object>(
        &self,
        lister: &Lister<K>,
        known: &K,
        change: impl Fn(&mut K) -> Result<(), Error> + Sync,
    ) -> Result<K, Error> {
        self.modify_subresource(lister, known, "", &change).await
    }

    /// [`ReconcileContext::modify`] through a subresource that serves the object itself: `status`, `approval`.
    pub async fn modify_subresource<K: Object>(
        &self,
        lister: &Lister<K>,
        known: &K,
        subresource: &str,
        change: &(dyn Fn(&mut K) -> Result<(), Error> + Sync),
    ) -> Result<K, Error> {
        let (key, mut live) = (known.key(), None);
        for _ in 0..CONFLICT_RETRIES {
            let old = live.as_ref().unwrap_or(known);
            let mut new = old.clone();
            change(&mut new)?;
            let Some(patch) = Patch::between(old, &new) else { return Ok(new) };
            match self.write(lister, lister.resource.patch(&key, subresource, &patch)).await {
                Err(error) if error.is_conflict() => {}
                written => return Ok(K::decode(&written?)?),
            }
            let current = self.get_live(lister, &key).await?;
            if current.uid() != known.uid() {
                return Err(Error::conflict(format!(
                    "{} {key} was replaced by one with another UID",
                    K::KIND
                )));
            }
            live = Some(current);
        }
        Err(Error::conflict(format!("{} {key} keeps being modified", K::KIND)))
    }

    /// Sets an object's status, unless it is that already. A status that has changed since `known` was read is
    /// a conflict; other changes are not.
    pub async fn update_status<K: HasStatus>(
        &self,
        lister: &Lister<K>,
        known: &K,
        status: K::Status,
    ) -> Result<(), Error> {
        if known.status() == Some(&status) {
            return Ok(());
        }
        let change = |object: &mut K| {
            if object.status() != known.status() {
                return Err(Error::conflict(format!(
                    "the status of {} {} has been modified",
                    K::KIND,
                    known.key()
                )));
            }
            object.set_status(status.clone());
            Ok(())
        };
        self.modify_subresource(lister, known, "status", &change).await.map(drop)
    }

    /// Deletes an object; one that is gone already is no error.
    pub async fn delete<K>(
        &self,
        lister: &Lister<K>,
        key: &ObjectKey,
        options: &DeleteOptions,
    ) -> Result<(), Error> {
        match self.write(lister, lister.resource.delete(key, options)?).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// Waits until the listers show what was written so far.
    pub async fn wait_for_cache(&self) -> Result<(), Error> {
        let unseen = std::mem::take(&mut *self.unseen.lock());
        for (cache, revision) in unseen {
            cache.wait_for(revision).await?;
        }
        Ok(())
    }
}
