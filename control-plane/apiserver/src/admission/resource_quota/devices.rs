//! Looks up, in the watch caches, what a ResourceClaim's usage depends on.

use std::sync::Arc;

use serde_json::Value;
use skiff_kubeapis::quota::ClaimLookups;

use crate::cache::Cache;
use crate::error::Result;
use crate::lister::Listers;
use crate::request::Target;
use crate::resource::Resource;

pub(super) struct Lookups {
    namespace: String,
    classes: Arc<Cache>,
    pods: Arc<Cache>,
    claims: Arc<Cache>,
}

impl Lookups {
    /// Waits for the caches to sync.
    pub(super) async fn new(
        listers: &dyn Listers,
        claim: &Target,
        classes: &Arc<Resource>,
        pods: &Arc<Resource>,
    ) -> Result<Lookups> {
        let caches = listers.caches();
        let (classes, pods, claims) = (caches.of(classes)?, caches.of(pods)?, caches.of(&claim.resource)?);
        for cache in [&classes, &pods, &claims] {
            cache.wait_for_revision(1).await?;
        }
        Ok(Lookups { namespace: claim.namespace.clone(), classes, pods, claims })
    }
}

impl ClaimLookups for Lookups {
    fn class(&self, name: &str) -> Option<Value> {
        self.classes.known(name)?.value().ok()
    }

    fn pod(&self, name: &str) -> Option<Value> {
        self.pods.known(&format!("{}/{name}", self.namespace))?.value().ok()
    }

    fn claims_of(&self, uid: &str) -> Vec<Value> {
        let own = self.claims.controlled(uid).into_iter().filter(|claim| claim.namespace() == self.namespace);
        own.filter_map(|claim| claim.value().ok()).collect()
    }
}
