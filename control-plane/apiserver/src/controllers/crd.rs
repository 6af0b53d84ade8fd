//! The CustomResourceDefinition (CRD) controller: serves and establishes CRDs, and deletes their objects when they
//! are deleted.
//!
//! Every server runs it, since the served resources are held in memory; its writes are idempotent.
//!
//! Upstream: `k8s.io/apiextensions-apiserver/pkg/controller`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};

use crate::engine::{Change, DeleteOptions, ListQuery, Propagation};
use crate::error::Result;
use crate::object;
use crate::request::{RequestContext, Target};
use crate::resource::{CLEANUP, Resource, custom_resources};
use crate::selector::Selector;
use crate::server::ApiServer;
use crate::storage::Stored;
use skiff_kube::recovery::{Panicked, recover, recover_sync};

const GROUP: &str = "apiextensions.k8s.io";
/// Delay after an error, and between checks while custom resources are being deleted.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The revision and the resources of each parsed CRD, by name.
type ParsedCrds = HashMap<String, (i64, Vec<Arc<Resource>>)>;

impl ApiServer {
    /// Runs the CRD controller until dropped.
    pub(crate) async fn run_crd_controller(&self) {
        let mut read = ParsedCrds::new();
        loop {
            let Err(error) = self.watch_crds(&mut read).await else { return };
            tracing::warn!(%error, "failed to watch CustomResourceDefinitions; retrying");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn watch_crds(&self, read: &mut ParsedCrds) -> Result<()> {
        let of = self.target(GROUP, "customresourcedefinitions", "", "")?.resource;
        let cache = self.engine.caches.of(&of)?;
        let (_, revision) = cache.objects("").await?;
        let mut changes = cache.watch(revision);
        loop {
            let all = cache.all();
            self.update_registry(&all, read);
            let mut waits = false;
            for crd in &all {
                // One CRD that fails must not block the others.
                waits |= !recover(self.reconcile_crd(&of, crd)).await.unwrap_or_else(|error| {
                    let name = crd.name();
                    tracing::warn!(%error, name, "failed to reconcile a CustomResourceDefinition; requeued");
                    false
                });
            }
            tokio::select! {
                batch = changes.next() => drop(batch?),
                () = tokio::time::sleep(RETRY_PAUSE), if waits => {}
            }
        }
    }

    /// Updates the served resources to match the CRDs. Unchanged resources keep their caches.
    fn update_registry(&self, all: &[Arc<Stored>], read: &mut ParsedCrds) {
        let mut now = ParsedCrds::new();
        let mut changed = false;
        for crd in all {
            let known = read.remove(crd.name());
            let resources = match known {
                Some((revision, resources)) if revision == crd.revision => resources,
                known => {
                    let before = known.map(|(_, resources)| resources).unwrap_or_default();
                    let value = crd.value().unwrap_or_default();
                    let resources = recover_sync::<_, Panicked>(|| Ok(custom_resources(&value)))
                        .unwrap_or_else(|error| {
                            tracing::error!(%error, name = crd.name(), "failed to load a CustomResourceDefinition; it is not served");
                            Vec::new()
                        });
                    let resources: Vec<_> = resources.into_iter().map(Arc::new).collect();
                    // A status change does not redefine the resource.
                    if is_same(&before, &resources) {
                        before
                    } else {
                        before.iter().for_each(|resource| self.engine.caches.forget(resource));
                        changed = true;
                        resources
                    }
                }
            };
            now.insert(crd.name().to_owned(), (crd.revision, resources));
        }
        for (_, resources) in read.values() {
            changed |= !resources.is_empty();
            resources.iter().for_each(|resource| self.engine.caches.forget(resource));
        }
        *read = now;
        if !changed {
            return;
        }
        let mut served: Vec<Arc<Resource>> =
            read.values().flat_map(|(_, resources)| resources.clone()).collect();
        served.sort_by_cached_key(|resource| {
            (resource.group.clone(), version_priority(&resource.version), resource.plural.clone())
        });
        self.served.send_replace(Arc::new(self.registry.with(served)));
        self.documents.clear();
    }

    /// Establishes a CRD, or finalizes a terminating one. Returns false if it must be requeued.
    async fn reconcile_crd(&self, of: &Arc<Resource>, stored: &Stored) -> Result<bool> {
        let target = Target::new(of, "", stored.name());
        let crd = stored.value()?;
        if stored.is_deleting() {
            return self.finalize_crd(&target, &crd).await;
        }
        let wanted = status(&crd);
        if crd["status"] == wanted {
            return Ok(true);
        }
        let change = Change::edit(move |crd| {
            crd["status"] = status(crd);
            Ok(())
        });
        match self.engine.update(&RequestContext::server(), &target.with_subresource("status"), &change).await
        {
            Err(error) if matches!(error.code(), 404 | 409) => Ok(true),
            done => done.map(|_| true),
        }
    }

    /// Deletes all custom resources of a CRD, then removes its finalizer.
    async fn finalize_crd(&self, target: &Target, crd: &Value) -> Result<bool> {
        if !object::finalizers(crd).iter().any(|finalizer| finalizer == CLEANUP) {
            return Ok(true);
        }
        let served = custom_resources(crd);
        // Use the storage version: the conversion webhook may already be gone.
        let storage_versions = served.iter().find(|one| one.is_storage_version()).cloned();
        if let Some(resource) = storage_versions.or_else(|| storage_version(crd)).map(Arc::new) {
            let all = ListQuery::newest(Selector::default());
            let one = ListQuery { limit: 1, ..all.clone() };
            let options =
                DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() };
            let mut unreadable = Vec::new();
            let found = self.engine.list_reporting_unreadable(&resource, &one, &mut unreadable).await?;
            if !found.objects.is_empty() || !unreadable.is_empty() {
                self.engine.delete_collection(&RequestContext::server(), &resource, &all, &options).await?;
                if !self.engine.list(&resource, &one).await?.objects.is_empty() {
                    return Ok(false);
                }
            }
        }
        // Watchers must get the DELETED events before their watch is terminated.
        for resource in &served {
            self.engine.caches.drained(resource).await;
        }
        let change = Change::edit(|crd| {
            if let Some(finalizers) = crd["metadata"]["finalizers"].as_array_mut() {
                finalizers.retain(|finalizer| finalizer != CLEANUP);
            }
            Ok(())
        });
        match self.engine.update(&RequestContext::server(), target, &change).await {
            Err(error) if matches!(error.code(), 404 | 409) => Ok(true),
            done => done.map(|_| true),
        }
    }
}

/// The resource of the storage version, served or not, without its schema: enough to delete objects.
fn storage_version(crd: &Value) -> Option<Resource> {
    let versions = crd["spec"]["versions"].as_array()?;
    let name = &versions.iter().find(|version| object::flag(version, "storage"))?["name"];
    let mut crd = crd.clone();
    crd["spec"]["versions"] = json!([{ "name": name, "served": true, "storage": true }]);
    custom_resources(&crd).pop()
}

/// Whether two CRDs define the same resources.
fn is_same(one: &[Arc<Resource>], other: &[Arc<Resource>]) -> bool {
    one.len() == other.len()
        && one.iter().zip(other).all(|(one, other)| format!("{one:?}") == format!("{other:?}"))
}

/// The sort key for Kubernetes version priority: `v2`, `v1`, `v1beta1`, `v1alpha1`.
fn version_priority(version: &str) -> impl Ord + use<> {
    let number = |text: &str| text.parse::<u32>().unwrap_or(0);
    let rest = version.strip_prefix('v').unwrap_or_default();
    let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    let (major, stage) = rest.split_at(digits);
    let (stage, minor) = match stage {
        "" if !major.is_empty() => (0, 0),
        _ if stage.starts_with("beta") && !major.is_empty() => (1, number(&stage[4..])),
        _ if stage.starts_with("alpha") && !major.is_empty() => (2, number(&stage[5..])),
        _ => (3, 0),
    };
    (stage, std::cmp::Reverse((number(major), minor)), version.to_owned())
}

/// The status of an established CRD.
fn status(crd: &Value) -> Value {
    let spec = &crd["spec"];
    let mut status = crd["status"].clone();
    let since = |kind: &str| {
        let conditions = status["conditions"].as_array().into_iter().flatten();
        let mut known =
            conditions.filter(|condition| condition["type"] == kind && condition["status"] == "True");
        let known = known.next().map(|condition| condition["lastTransitionTime"].clone());
        known.unwrap_or_else(|| object::timestamp(object::now()).into())
    };
    let mut conditions = vec![
        json!({
            "type": "NamesAccepted", "status": "True", "lastTransitionTime": since("NamesAccepted"),
            "reason": "NoConflicts", "message": "no conflicts found",
        }),
        json!({
            "type": "Established", "status": "True", "lastTransitionTime": since("Established"),
            "reason": "InitialNamesAccepted", "message": "the initial names have been accepted",
        }),
    ];
    // Keep the conditions that other controllers set.
    let known = status["conditions"].as_array().into_iter().flatten();
    let others = known.filter(|known| conditions.iter().all(|own| own["type"] != known["type"]));
    let others: Vec<Value> = others.cloned().collect();
    conditions.extend(others);
    let versions = spec["versions"].as_array().into_iter().flatten();
    let storage_versions =
        versions.filter(|version| object::flag(version, "storage")).map(|version| version["name"].clone());
    let mut stored: Vec<Value> = status["storedVersions"].as_array().cloned().unwrap_or_default();
    for version in storage_versions {
        if !stored.contains(&version) {
            stored.push(version);
        }
    }
    status["conditions"] = conditions.into();
    status["acceptedNames"] = spec["names"].clone();
    status["storedVersions"] = stored.into();
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ripest_version_comes_first() {
        let mut versions = ["v1alpha1", "foo", "v1", "v10", "v2beta2", "v1beta1", "v2", "v1beta3"];
        versions.sort_by_cached_key(|version| version_priority(version));
        assert_eq!(versions, ["v10", "v2", "v1", "v2beta2", "v1beta3", "v1beta1", "v1alpha1", "foo"]);
    }
}
