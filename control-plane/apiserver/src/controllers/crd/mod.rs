//! The CustomResourceDefinition (CRD) controller: serves and establishes CRDs, and deletes their objects when they
//! are deleted.
//!
//! Every server runs it, since the served resources are held in memory; its writes are idempotent.
//!
//! Upstream: `k8s.io/apiextensions-apiserver/pkg/controller`.

mod finalizer;
mod status;

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use skiff_kube::recovery::{recover, recover_sync};
use skiff_strategy::apiextensions::Crd;
use skiff_strategy::apiextensions::v1::{CustomResourceDefinitionNames, CustomResourceDefinitionStatus};

use self::status::UsedNames;
use crate::engine::Change;
use crate::error::{Error, Result};
use crate::object;
use crate::request::{RequestContext, Target};
use crate::resource::{Resource, crd};
use crate::server::ApiServer;
use crate::storage::Stored;

const GROUP: &str = "apiextensions.k8s.io";
/// Delay after an error, and between checks while custom resources are being deleted.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A CRD at one revision.
struct Parsed {
    stored: Arc<Stored>,
    /// Without its schemas, which are most of it.
    crd: Crd,
    /// With the schemas. A generation can repeat after the datastore has lost commits.
    spec_hash: u64,
    /// Why its schemas are not structural.
    violations: Option<String>,
    /// The status that it should have.
    desired: CustomResourceDefinitionStatus,
}

/// The resources of a CRD.
struct Served {
    /// What they were made from: the UID, the spec's hash and the accepted names.
    source: (Option<String>, u64, CustomResourceDefinitionNames),
    resources: Vec<Arc<Resource>>,
}

fn decode(stored: &Stored) -> Result<Crd> {
    let mut value = stored.value()?;
    Crd::deserialize(&value).or_else(|_| {
        skiff_kube::repair(&mut value);
        Crd::deserialize(&value).map_err(Error::internal)
    })
}

/// Runs a step for one CRD, whose failure must not block the others.
fn load<T>(stored: &Stored, step: impl FnOnce(Crd) -> T) -> Option<T> {
    let loaded = recover_sync::<_, Error>(|| decode(stored).map(step));
    let name = stored.name();
    loaded.inspect_err(|error| tracing::error!(%error, name, "failed to load a CustomResourceDefinition; it is not served")).ok()
}

/// Parses the CRDs that changed, and decides the status of all.
fn parse(mut all: Vec<Arc<Stored>>, known: Vec<Parsed>) -> Vec<Parsed> {
    // In the order of their writes, so that every server gives a contested name to the same CRD.
    all.sort_by_key(|stored| stored.revision);
    let mut known: HashMap<String, Parsed> =
        known.into_iter().map(|known| (known.stored.name().to_owned(), known)).collect();
    let parse_one = |stored: Arc<Stored>| {
        known.remove(stored.name()).filter(|known| known.stored.revision == stored.revision).or_else(|| {
            load(&stored, |mut crd| {
                let violations =
                    status::aggregate(crd.structural_errors().iter().map(ToString::to_string).collect());
                let spec = serde_json::to_vec(&crd.spec).ok();
                let spec_hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(spec);
                crd.spec.versions.iter_mut().flatten().for_each(|version| version.schema = None);
                Parsed { stored: stored.clone(), crd, spec_hash, violations, desired: Default::default() }
            })
        })
    };
    let mut parsed: Vec<Parsed> = all.into_iter().filter_map(parse_one).collect();
    let mut groups: HashMap<String, UsedNames> = HashMap::new();
    for Parsed { crd, .. } in &parsed {
        if let Some(names) = crd.status.as_ref().and_then(|status| status.accepted_names.as_ref()) {
            groups.entry(crd.spec.group.clone()).or_default().add(names);
        }
    }
    for Parsed { crd, violations, desired, .. } in &mut parsed {
        *desired =
            status::desired(crd, violations.as_deref(), groups.entry(crd.spec.group.clone()).or_default());
        finalizer::set_condition(crd, desired);
    }
    parsed
}

impl ApiServer {
    /// Runs the CRD controller until dropped.
    pub(crate) async fn run_crd_controller(&self) {
        let mut served = HashMap::new();
        loop {
            let Err(error) = self.watch_crds(&mut served).await else { return };
            tracing::warn!(%error, "failed to watch CustomResourceDefinitions; retrying");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn watch_crds(&self, served: &mut HashMap<String, Served>) -> Result<()> {
        let of = self.target(GROUP, "customresourcedefinitions", "", "")?.resource;
        let cache = self.engine.caches.of(&of)?;
        let (_, revision) = cache.objects("").await?;
        let (mut changes, mut all) = (cache.watch(revision), Vec::new());
        let mut failed = HashSet::new();
        loop {
            all = parse(cache.all(), all);
            // A CRD is served before its status says so.
            self.update_registry(&all, served);
            self.crds_loaded.send_replace(true);
            let (mut waits, failed_before) = (false, std::mem::take(&mut failed));
            for parsed in &all {
                let name = parsed.stored.name();
                let resources = served.get(name).map_or(&[][..], |served| &served.resources);
                // One CRD that fails must not block the others.
                let reconciled = self.reconcile_crd(&of, parsed, resources, failed_before.contains(name));
                waits |= !recover(reconciled).await.unwrap_or_else(|error| {
                    failed.insert(name.to_owned());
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
    fn update_registry(&self, all: &[Parsed], served: &mut HashMap<String, Served>) {
        let (mut stale, mut changed) = (std::mem::take(served), false);
        for Parsed { stored, crd, spec_hash, desired, .. } in all {
            let Some(names) = status::served_names(desired) else { continue };
            let source = (crd.metadata.uid.clone(), *spec_hash, names.clone());
            let is_current = stale.get(stored.name()).is_some_and(|known| known.source == source);
            changed |= !is_current;
            let current = is_current.then(|| stale.remove(stored.name())).flatten().unwrap_or_else(|| {
                let resources = load(stored, |crd| crd::resources(&crd, names)).unwrap_or_default();
                Served { source, resources: resources.into_iter().map(Arc::new).collect() }
            });
            for custom in current.resources.iter().filter_map(|resource| resource.custom.as_ref()) {
                custom.terminating.store(stored.is_deleting(), Ordering::Release);
            }
            served.insert(stored.name().to_owned(), current);
        }
        if !changed && stale.is_empty() {
            return;
        }
        let mut resources: Vec<Arc<Resource>> =
            served.values().flat_map(|served| served.resources.clone()).collect();
        resources.sort_by_cached_key(|resource| {
            (resource.group.clone(), crd::version_priority(&resource.version), resource.plural.clone())
        });
        self.served.send_replace(Arc::new(self.registry.with(resources)));
        // After the registry, or a request in between would start a cache of the old resource again.
        stale
            .values()
            .flat_map(|stale| &stale.resources)
            .for_each(|resource| self.engine.caches.forget(resource));
        self.documents.clear();
    }

    /// Writes a CRD's status, and finalizes it if it is terminating. Returns false if it must be requeued.
    async fn reconcile_crd(
        &self,
        of: &Arc<Resource>,
        parsed: &Parsed,
        served: &[Arc<Resource>],
        is_retry: bool,
    ) -> Result<bool> {
        let target = || Target::new(of, "", parsed.stored.name());
        if parsed.crd.status.as_ref() != Some(&parsed.desired) {
            self.update_crd_status(target(), parsed, &parsed.desired).await?;
        }
        if !finalizer::is_pending(&parsed.crd) {
            return Ok(true);
        }
        let finalized = self.finalize_crd(&target(), &parsed.crd, served).await;
        // Only a server that has failed withdraws a failure, so servers that disagree do not write in turns.
        let is_news = match finalizer::has_failed(&parsed.desired) {
            true => finalized.is_ok() && is_retry,
            false => finalized.is_err(),
        };
        if is_news {
            let mut status = parsed.desired.clone();
            finalizer::set_progress(&mut status, finalized.as_ref().err());
            self.update_crd_status(target(), parsed, &status).await?;
        }
        finalized
    }

    async fn update_crd_status(
        &self,
        target: Target,
        parsed: &Parsed,
        status: &CustomResourceDefinitionStatus,
    ) -> Result<()> {
        let (revision, status) = (parsed.stored.revision.to_string(), json!(status));
        // A newer revision is reconciled when its event arrives.
        let edit = move |crd: &mut Value| {
            if object::text(crd, "metadata.resourceVersion") == revision {
                crd["status"] = status.clone();
            }
            Ok(())
        };
        self.update_crd(&target.with_subresource("status"), &Change::edit(edit)).await
    }

    async fn update_crd(&self, target: &Target, change: &Change) -> Result<()> {
        match self.engine.update(&RequestContext::server(), target, change).await {
            Err(error) if matches!(error.code(), 404 | 409) => Ok(()),
            done => done.map(drop),
        }
    }
}
