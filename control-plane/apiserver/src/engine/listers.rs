//! The engine as the [`Listers`] and [`WriteClient`] of admission plugins and authenticators.

use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::Value;

use super::{Change, Engine, RequestContext, Target};
use crate::admission::compat::Host;
use crate::cache::Caches;
use crate::error::Result;
use crate::lister::{Listers, Mutator, WriteClient};
use crate::resource::Resource;
use crate::storage::Stored;

#[async_trait]
impl Listers for Engine {
    fn caches(&self) -> &Caches {
        &self.caches
    }

    async fn get(&self, target: &Target, stale: bool) -> Result<Stored> {
        Engine::get(self, target, stale).await
    }

    async fn get_shared(&self, target: &Target, stale: bool) -> Result<Arc<Stored>> {
        Engine::get_shared(self, target, stale).await
    }

    fn client(&self) -> &dyn WriteClient {
        self
    }
}

/// The listers of one creation, whose plugins share their reads of its Namespace and its ServiceAccount. A
/// linearizable read always goes to storage.
pub(super) struct RequestListers<'a> {
    listers: &'a dyn Listers,
    /// The last one of each kind that was read.
    namespace: Mutex<Option<Arc<Stored>>>,
    service_account: Mutex<Option<Arc<Stored>>>,
}

impl<'a> RequestListers<'a> {
    pub(super) fn new(listers: &'a dyn Listers) -> Self {
        RequestListers { listers, namespace: Mutex::default(), service_account: Mutex::default() }
    }
}

#[async_trait]
impl Listers for RequestListers<'_> {
    fn caches(&self) -> &Caches {
        self.listers.caches()
    }

    async fn get(&self, target: &Target, stale: bool) -> Result<Stored> {
        self.get_shared(target, stale).await.map(Arc::unwrap_or_clone)
    }

    async fn get_shared(&self, target: &Target, stale: bool) -> Result<Arc<Stored>> {
        let last = match target.resource.builtin() {
            "Namespace" => &self.namespace,
            "ServiceAccount" => &self.service_account,
            _ => return self.listers.get_shared(target, stale).await,
        };
        let known = last.lock().take();
        let found = match known {
            Some(known) if stale && known.name() == target.name && known.namespace() == target.namespace => {
                known
            }
            _ => self.listers.get_shared(target, stale).await?,
        };
        *last.lock() = Some(found.clone());
        Ok(found)
    }

    fn invalidate(&self) {
        *self.namespace.lock() = None;
        *self.service_account.lock() = None;
    }

    fn client(&self) -> &dyn WriteClient {
        self.listers.client()
    }
}

#[async_trait]
impl WriteClient for Engine {
    async fn create(&self, resource: &Arc<Resource>, namespace: &str, object: Value) -> Result<()> {
        Engine::create(self, &RequestContext::server(), resource, namespace, object).await.map(drop)
    }

    async fn update(&self, target: &Target, mutate: Mutator) -> Result<()> {
        Engine::update(self, &RequestContext::server(), target, &Change::edit(mutate)).await.map(drop)
    }
}

impl Host for () {
    type Engine = Engine;
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use serde_json::json;

    use super::*;
    use crate::resource::Registry;

    /// Has every object, at a revision that counts the reads.
    struct Counting(AtomicI64);

    #[async_trait]
    impl Listers for Counting {
        fn caches(&self) -> &Caches {
            unreachable!("the test only reads")
        }

        async fn get(&self, target: &Target, _stale: bool) -> Result<Stored> {
            let object = json!({"metadata": {"name": target.name, "namespace": target.namespace}});
            Stored::new(&target.resource, object, self.0.fetch_add(1, Ordering::Relaxed))
        }

        fn client(&self) -> &dyn WriteClient {
            unreachable!("the test only reads")
        }
    }

    #[tokio::test]
    async fn only_a_serializable_read_of_the_same_object_is_shared() {
        let (registry, storage) = (Registry::builtin(), Counting(AtomicI64::new(1)));
        let listers = RequestListers::new(&storage);
        for (is_invalidated, plural, namespace, name, stale, revision) in [
            (false, "namespaces", "", "a", true, 1),
            (false, "serviceaccounts", "a", "a", false, 2),
            (false, "namespaces", "", "a", true, 1),
            (false, "serviceaccounts", "a", "a", true, 2),
            (false, "namespaces", "", "a", false, 3),
            (false, "serviceaccounts", "a", "b", true, 4),
            (false, "serviceaccounts", "b", "b", true, 5),
            (true, "namespaces", "", "a", true, 6),
            (false, "serviceaccounts", "b", "b", true, 7),
            (false, "nodes", "", "a", true, 8),
        ] {
            if is_invalidated {
                listers.invalidate();
            }
            let target = Target::builtin(&registry, "", plural, namespace, name).unwrap();
            assert_eq!(listers.get(&target, stale).await.unwrap().revision, revision);
        }
    }
}
