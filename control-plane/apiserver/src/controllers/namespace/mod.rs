//! The namespace controller: deletes the content of terminating namespaces, pods first. It also gives every
//! namespace its `default` ServiceAccount and the `kube-root-ca.crt` ConfigMap.
//!
//! It is driven by watches. Several servers may run it at once, since every step is idempotent. One that lags may
//! find a new namespace under the name, so each write is conditional on a UID.
//!
//! Upstream: `namespace`, `serviceaccount` and `certificates/rootcacertpublisher` in `pkg/controller`.

mod aggregated;
mod remaining;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_kube::controller::names::ControllerName;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use self::remaining::RemainingContent;
use super::content::Terminating;
use crate::cache::WatchBatch;
use crate::engine::Change;
use crate::error::{Error, Result};
use crate::object;
use crate::request::Target;
use crate::resource::SubresourceKind;
use crate::server::ApiServer;
use skiff_kube::recovery::recover;

/// Delay before restarting after an error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The minimum and maximum backoff for requeued namespaces.
const REQUEUE_DELAY: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));
/// Namespaces whose content is deleted at once. Upstream: `--concurrent-namespace-syncs`.
const CONCURRENT_DELETIONS: usize = 10;
/// The finalizer of a namespace whose content is to be deleted.
const FINALIZER: &str = "kubernetes";
/// The ConfigMap that publishes the root CA.
const ROOT_CA_CONFIG_MAP: &str = "kube-root-ca.crt";

/// Separate limits, so that no deletion delays the defaults of a new namespace.
struct Workers {
    defaults: Semaphore,
    deletions: Semaphore,
    /// By name: the UID of a terminating namespace, and when this server first saw it terminating.
    noticed: Mutex<HashMap<String, (String, Instant)>>,
}

impl Workers {
    /// When a namespace was first seen terminating. Its deletionTimestamp is of another server's clock.
    fn notice(&self, name: &str, uid: &str) -> Instant {
        let mut noticed = self.noticed.lock();
        let known = noticed.get(name).filter(|(known, _)| known == uid);
        let since = known.map_or_else(Instant::now, |(_, since)| *since);
        noticed.insert(name.to_owned(), (uid.to_owned(), since));
        since
    }
}

/// The backoff shared by all requeued namespaces.
struct Requeue {
    pause: Duration,
    next: Instant,
}

impl Requeue {
    /// A namespace was requeued: resets the backoff, without delaying those that were already waiting.
    fn reset(&mut self, is_first: bool) {
        let soon = Instant::now() + REQUEUE_DELAY.0;
        self.pause = REQUEUE_DELAY.0;
        self.next = if is_first { soon } else { soon.min(self.next) };
    }

    /// Doubles the backoff after a round.
    fn back_off(&mut self) {
        self.pause = (self.pause * 2).min(REQUEUE_DELAY.1);
        self.next = Instant::now() + self.pause;
    }
}

impl ApiServer {
    /// Runs the namespace controller until dropped.
    pub(crate) async fn run_namespace_controller(&self) {
        let mut ca_bundle = self.ca_bundle.subscribe();
        loop {
            let Err(error) = self.watch_namespaces(&mut ca_bundle).await else { return };
            tracing::warn!(%error, "namespace controller failed; retrying");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn watch_namespaces(&self, ca_bundle: &mut watch::Receiver<String>) -> Result<()> {
        let cache = |plural| -> Result<_> {
            self.engine.caches.of(self.registry.get("", "v1", plural).ok_or_else(Error::unknown_resource)?)
        };
        let (namespaces, accounts) = (cache("namespaces")?, cache("serviceaccounts")?);
        let (all, revision) = namespaces.objects("").await?;
        let mut changes = namespaces.watch(revision);
        let mut losses = accounts.watch(accounts.objects("").await?.1);
        let maps = cache("configmaps")?;
        let mut written = maps.watch(maps.objects("").await?.1);
        let mut due: BTreeSet<String> = all.iter().map(|namespace| namespace.name().to_owned()).collect();
        let mut waiting = BTreeSet::<String>::new();
        let mut requeue = Requeue { pause: REQUEUE_DELAY.0, next: Instant::now() };
        let workers = Workers {
            defaults: Semaphore::new(1),
            deletions: Semaphore::new(CONCURRENT_DELETIONS),
            noticed: Mutex::default(),
        };
        let mut reconciles = FuturesUnordered::new();
        // As in a workqueue, a namespace that is due during its reconcile gets another one afterwards.
        let (mut processing, mut dirty) = (BTreeSet::<String>::new(), BTreeSet::<String>::new());
        loop {
            for name in std::mem::take(&mut due) {
                if processing.insert(name.clone()) {
                    reconciles.push(self.process_namespace(name, &workers));
                } else {
                    dirty.insert(name);
                }
            }
            tokio::select! {
                Some((name, is_done)) = reconciles.next() => {
                    processing.remove(&name);
                    due.extend(dirty.take(&name));
                    if is_done {
                        waiting.remove(&name);
                    } else if waiting.insert(name) {
                        requeue.reset(waiting.len() == 1);
                    }
                }
                batch = changes.next() => due.extend(changed_namespaces(&batch?, &waiting)),
                batch = losses.next() => due.extend(namespaces_of_deleted(&batch?)),
                batch = written.next() => due.extend(root_ca_changes(&batch?)),
                renewed = ca_bundle.changed() => {
                    if renewed.is_err() {
                        return Ok(());
                    }
                    due.extend(namespaces.objects("").await?.0.iter().map(|one| one.name().to_owned()));
                }
                () = tokio::time::sleep_until(requeue.next), if !waiting.is_empty() => {
                    due.extend(waiting.difference(&processing).cloned());
                    requeue.back_off();
                }
            }
        }
    }

    /// Returns the name, and false if it must be requeued. One namespace that fails must not block the others.
    async fn process_namespace(&self, name: String, workers: &Workers) -> (String, bool) {
        let is_done = recover(self.reconcile_namespace(&name, workers)).await.unwrap_or_else(|error| {
            tracing::warn!(%error, namespace = name.as_str(), "failed to reconcile a namespace; requeued");
            false
        });
        (name, is_done)
    }

    /// Reconciles a namespace; returns false if it must be requeued.
    ///
    /// The steps are boxed, since all namespaces may wait here for a worker at once.
    async fn reconcile_namespace(&self, name: &str, workers: &Workers) -> Result<bool> {
        let worker = workers.defaults.acquire().await;
        let namespace = self.target("", "namespaces", "", name)?;
        let found = match self.engine.get(&namespace, false).boxed().await {
            Err(error) if error.is_not_found() => {
                workers.noticed.lock().remove(name);
                return Ok(true);
            }
            found => found?.value()?,
        };
        let is_terminating = object::at(&found, "metadata.deletionTimestamp").is_some();
        if is_terminating && !self.controllers.contains(ControllerName::Namespace) {
            return Ok(true);
        }
        let done = if is_terminating {
            drop(worker);
            let since = workers.notice(name, object::text(&found, "metadata.uid"));
            let rest = self.namespace_grace_period.saturating_sub(since.elapsed());
            if !rest.is_zero() {
                tokio::time::sleep(rest).boxed().await;
            }
            let _worker = workers.deletions.acquire().await;
            self.delete_namespace_content(&namespace, &found).boxed().await
        } else {
            workers.noticed.lock().remove(name);
            self.ensure_namespace_defaults(name).boxed().await.map(|()| true)
        };
        match done {
            // It is gone, or the write conflicted: a watch event follows. A terminating namespace is requeued until it
            // is gone.
            Err(error) if matches!(error.code(), 404 | 409) => Ok(!is_terminating),
            // It has begun terminating, or a policy, a quota or a role stands in the way for now.
            Err(error) if error.code() == 403 => {
                tracing::debug!(%error, namespace = name, "a write for a namespace was forbidden; requeued");
                Ok(false)
            }
            done => done,
        }
    }

    /// Ensures the `default` ServiceAccount and the root CA ConfigMap.
    async fn ensure_namespace_defaults(&self, namespace: &str) -> Result<()> {
        let mut result = Ok(());
        if self.controllers.contains(ControllerName::ServiceAccount) {
            let ctx = self.context_of(ControllerName::ServiceAccount);
            let account = json!({ "metadata": { "name": "default" } });
            result = self.ensure_as(&ctx, "", "serviceaccounts", namespace, account).await.map(drop);
        }
        if self.controllers.contains(ControllerName::RootCaPublisher) {
            result = result.and(self.publish_root_ca(namespace).await);
        }
        result
    }

    async fn publish_root_ca(&self, namespace: &str) -> Result<()> {
        let ca_bundle = self.ca_bundle.borrow().clone();
        let map = json!({
            "metadata": {
                "name": ROOT_CA_CONFIG_MAP,
                "annotations": {
                    "kubernetes.io/description": "Authorities of the API server's certificate, for use inside of the cluster."
                },
            },
            "data": { "ca.crt": ca_bundle },
        });
        self.ensure_config_map(&self.context_of(ControllerName::RootCaPublisher), namespace, map).await
    }

    /// Deletes a namespace's content, and removes the finalizer once nothing is left.
    async fn delete_namespace_content(&self, namespace: &Target, found: &Value) -> Result<bool> {
        let finalizers = object::at(found, "spec.finalizers").and_then(Value::as_array);
        if finalizers.is_none_or(|finalizers| !finalizers.contains(&FINALIZER.into())) {
            return Ok(true);
        }
        // Content that is not served yet would outlive the namespace.
        if self.is_loading_apis() {
            return Ok(false);
        }
        let ctx = Arc::new(self.context_of(ControllerName::Namespace));
        let terminating = Terminating {
            target: namespace.clone(),
            uid: object::text(found, "metadata.uid").to_owned(),
            ctx: ctx.clone(),
        };
        let registry = self.registry();
        let (pods, mut others): (Vec<_>, Vec<_>) = registry
            .persisted()
            .filter(|resource| resource.namespaced)
            .partition(|resource| resource.builtin() == "Pod");
        let mut remaining = RemainingContent::default();
        for resource in pods {
            remaining.add(resource, self.delete_content(&terminating, resource, &namespace.name).await)?;
        }
        // Pods' dependencies must outlive them, but a pod's deletion may be refused until something else is gone.
        if !remaining.has_objects() {
            // Such a pod runs on, and must stay isolated.
            others.retain(|resource| remaining.is_empty() || resource.builtin() != "NetworkPolicy");
            for resource in others {
                remaining
                    .add(resource, self.delete_content(&terminating, resource, &namespace.name).await)?;
            }
            self.delete_aggregated_content(&terminating, &mut remaining).await;
        }
        if !remaining.is_empty() {
            return self.update_namespace_conditions(terminating, remaining).await.map(|()| false);
        }
        let part = namespace
            .resource
            .subresources
            .iter()
            .find(|part| part.part == SubresourceKind::Finalize)
            .cloned();
        let target = Target { part, ..namespace.clone() };
        let change = Change::edit(move |namespace| {
            terminating.check(namespace)?;
            if let Some(finalizers) = namespace["spec"]["finalizers"].as_array_mut() {
                finalizers.retain(|finalizer| finalizer != FINALIZER);
            }
            Ok(())
        });
        self.update_as(&ctx, &target, &change).await.map(|()| true)
    }

    /// Reports the remaining content in the namespace's conditions.
    async fn update_namespace_conditions(
        &self,
        terminating: Terminating,
        remaining: RemainingContent,
    ) -> Result<()> {
        let (ctx, target) = (terminating.ctx.clone(), terminating.target.clone().with_subresource("status"));
        let change = Change::edit(move |namespace| {
            terminating.check(namespace)?;
            namespace["status"]["conditions"] = remaining.conditions(&namespace["status"]["conditions"]);
            Ok(())
        });
        self.update_as(&ctx, &target, &change).await
    }
}

/// The namespaces whose root CA ConfigMap was changed or deleted.
fn root_ca_changes(batch: &WatchBatch) -> Vec<String> {
    let changes = batch.changes.iter().filter(|change| change.before.is_some());
    let objects = changes.filter_map(|change| change.after.as_ref().or(change.before.as_ref()));
    objects.filter(|map| map.name() == ROOT_CA_CONFIG_MAP).map(|map| map.namespace().to_owned()).collect()
}

/// The names of the changed namespaces. One that is terminating and `waiting` keeps its backoff: the error in its
/// conditions may read differently at each attempt, and on each server.
fn changed_namespaces(batch: &WatchBatch, waiting: &BTreeSet<String>) -> Vec<String> {
    let names = batch.changes.iter().filter_map(|change| match (&change.before, &change.after) {
        (Some(before), Some(after)) if before.is_deleting() && waiting.contains(after.name()) => None,
        (before, after) => Some(after.as_ref().or(before.as_ref())?.name().to_owned()),
    });
    names.collect()
}

fn namespaces_of_deleted(batch: &WatchBatch) -> Vec<String> {
    let deletions = batch.changes.iter().filter(|change| change.after.is_none());
    deletions.filter_map(|change| Some(change.before.as_ref()?.namespace().to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_waits_is_not_put_off_by_others() {
        let mut requeue = Requeue { pause: REQUEUE_DELAY.1, next: Instant::now() };
        requeue.reset(true);
        let due = requeue.next;
        requeue.reset(false);
        assert_eq!(requeue.next, due);
    }
}
