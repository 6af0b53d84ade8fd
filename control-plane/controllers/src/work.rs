//! What a controller does with objects, and what it tells of it.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use skiff_apiserver::Client;
use skiff_apiserver::cache::Cache;
use skiff_apiserver::engine::{DeleteOptions, Propagation};
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::object;

use crate::events::{Note, Recorder};
use crate::key::Key;
use crate::lister::Lister;
use crate::pacing::Writes;

/// What all controllers use.
#[derive(Clone)]
pub(crate) struct Tools {
    pub(crate) client: Client,
    pub(crate) events: Recorder,
}

/// One look at one object. It remembers what was written, so that the next look sees it.
pub(crate) struct Work {
    tools: Tools,
    controller: &'static str,
    written: Mutex<Vec<(Arc<Cache>, i64)>>,
    writes: Mutex<Writes>,
}

impl Work {
    pub(crate) fn new(tools: &Tools, controller: &'static str) -> Work {
        Work { tools: tools.clone(), controller, written: Mutex::default(), writes: Mutex::default() }
    }

    /// What was written, or tried to.
    pub(crate) fn into_writes(self) -> Writes {
        self.writes.into_inner()
    }

    fn attempt(&self) {
        self.writes.lock().attempts += 1;
    }

    fn note(&self, of: &Lister, revision: i64) {
        self.writes.lock().revisions.insert(revision);
        let mut written = self.written.lock();
        match written.iter_mut().find(|(cache, _)| Arc::ptr_eq(cache, &of.cache)) {
            Some((_, newest)) => *newest = revision.max(*newest),
            None => written.push((of.cache.clone(), revision)),
        }
    }

    /// Makes an object.
    pub(crate) async fn create(&self, of: &Lister, namespace: &str, object: Value) -> Result<Value> {
        self.attempt();
        let made = self.tools.client.create(&of.resource, namespace, object).await?;
        self.note(of, revision(&made));
        Ok(made)
    }

    /// Changes the object with this id.
    pub(crate) async fn edit(
        &self,
        of: &Lister,
        key: &Key,
        uid: &str,
        edit: impl Fn(&mut Value) -> Result<()> + Send + Sync + 'static,
    ) -> Result<Value> {
        self.change(of, key, uid, "", edit).await
    }

    /// Changes the status of an object that is known; not where somebody else has changed it
    /// since. Nothing is asked of the store where it is known to be so already.
    pub(crate) async fn report(&self, of: &Lister, key: &Key, known: &Value, status: Value) -> Result<()> {
        let before = known.get("status").cloned().unwrap_or_default();
        if before == status {
            return Ok(());
        }
        let resource = of.resource.clone();
        let set = move |object: &mut Value| {
            if object.get("status").unwrap_or(&Value::Null) != &before {
                return Err(Error::modified(&resource, object::text(object, "metadata.name")));
            }
            object["status"] = status.clone();
            Ok(())
        };
        self.change(of, key, uid(known), "status", set).await.map(drop)
    }

    /// Changes what there is below the object with this id by the name of `part`.
    pub(crate) async fn change(
        &self,
        of: &Lister,
        key: &Key,
        uid: &str,
        part: &str,
        edit: impl Fn(&mut Value) -> Result<()> + Send + Sync + 'static,
    ) -> Result<Value> {
        let (resource, uid) = (of.resource.clone(), uid.to_owned());
        let checked = move |object: &mut Value| {
            let now = object::text(object, "metadata.uid");
            if !uid.is_empty() && now != uid {
                let name = object::text(object, "metadata.name");
                return Err(Error::conflict(&resource, name, "it is another one of the same name"));
            }
            edit(object)
        };
        let target = match part {
            "" => of.target(key),
            part => of.target(key).below(part),
        };
        self.attempt();
        let changed = self.tools.client.edit(&target, checked).await?;
        self.note(of, revision(&changed));
        Ok(changed)
    }

    /// Deletes the object with this id. One that is gone already is none to complain about.
    pub(crate) async fn delete(&self, of: &Lister, key: &Key, options: DeleteOptions) -> Result<()> {
        self.attempt();
        match self.tools.client.delete(&of.target(key), &options).await {
            Ok(deleted) => self.note(of, deleted.revision),
            Err(error) if error.code() == 404 => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Waits until the caches know what was written.
    pub(crate) async fn settle(&self) -> Result<()> {
        let written = std::mem::take(&mut *self.written.lock());
        for (cache, revision) in written {
            cache.reaches(revision).await?;
        }
        Ok(())
    }

    /// Tells users of something that was done for an object.
    pub(crate) fn tell(&self, about: &Value, reason: &'static str, message: impl Into<String>) {
        self.events.add(Note::new(self.controller, about, "Normal", reason, message.into()));
    }

    /// Tells users of something that went wrong with an object.
    pub(crate) fn warn(&self, about: &Value, reason: &'static str, message: impl Into<String>) {
        self.events.add(Note::new(self.controller, about, "Warning", reason, message.into()));
    }
}

impl std::ops::Deref for Work {
    type Target = Tools;

    fn deref(&self) -> &Tools {
        &self.tools
    }
}

/// The id of an object.
pub(crate) fn uid(object: &Value) -> &str {
    object::text(object, "metadata.uid")
}

/// The revision of an object that was written.
fn revision(object: &Value) -> i64 {
    object::text(object, "metadata.resourceVersion").parse().unwrap_or(0)
}

/// To delete the object with this id and no other, and then what it owns.
pub(crate) fn exactly(uid: &str) -> DeleteOptions {
    let propagation = Some(Propagation::Background);
    DeleteOptions { uid: uid.to_owned(), propagation, ..DeleteOptions::default() }
}
