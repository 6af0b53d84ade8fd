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
    unseen: Arc<Mutex<Vec<Unseen>>>,
    writes: Arc<Mutex<Writes>>,
}

/// Writes that a cache may not show yet.
struct Unseen {
    cache: Arc<dyn WatchCache>,
    /// Of the newest; `None` if only the datastore can tell.
    revision: Option<i64>,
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
        ReconcileContext { client, recorder, unseen: Arc::default(), writes: Arc::default() }
    }

    /// The same reconcile with the client of another controller, whose work it does too.
    #[doc(hidden)]
    #[must_use]
    pub fn acting_as(&self, client: &Arc<dyn Loopback>) -> ReconcileContext {
        ReconcileContext {
            client: client.clone(),
            recorder: self.recorder.with_client(client.clone()),
            unseen: self.unseen.clone(),
            writes: self.writes.clone(),
        }
    }

    pub(super) fn into_writes(self) -> Writes {
        std::mem::take(&mut *self.writes.lock())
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
        let written = self.client.write(request).await.inspect_err(|error| {
            // It may have been stored all the same.
            if error.code().is_none_or(|code| code >= 500) {
                self.expect(cache, None);
            }
        })?;
        self.writes.lock().revisions.insert(written.revision);
        self.expect(cache, Some(written.revision));
        Ok(written.body)
    }

    fn expect(&self, cache: &Arc<dyn WatchCache>, revision: Option<i64>) {
        let mut unseen = self.unseen.lock();
        match unseen.iter_mut().find(|known| Arc::ptr_eq(&known.cache, cache)) {
            Some(known) => known.revision = known.revision.zip(revision).map(|(old, new)| old.max(new)),
            None => unseen.push(Unseen { cache: cache.clone(), revision }),
        }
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

    /// Waits until the listers show what was, or may have been, written so far. After an error it can be called again.
    pub async fn wait_for_cache(&self) -> Result<(), Error> {
        loop {
            let Some(Unseen { cache, revision }) = self.unseen.lock().pop() else { return Ok(()) };
            let shown = match revision {
                Some(revision) => cache.wait_for(revision).await,
                None => cache.wait_until_current().await,
            };
            // A database that has lost its last commits may never reach that revision.
            shown.inspect_err(|_| self.expect(&cache, None))?;
        }
    }
}
