//! Looks after namespaces: each has a service account and the cluster's authorities; one that is
//! to go is emptied first, pods before everything else.
//!
//! It learns of changes by following them. Several servers may do it at a time: each step is
//! one that may be repeated.
//!
//! * `remains`: what a namespace still waits for.

mod aggregated;
mod remaining;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use self::remaining::Remains;
use crate::cache::Followed;
use crate::engine::{Change, DeleteOptions, ListQuery, Listed, Propagation};
use crate::error::{Error, Result};
use crate::object;
use crate::request::{Target, Writer};
use crate::resource::{Part, Resource};
use crate::selector::Selector;
use crate::server::ApiServer;
use skiff_kube::recovery::recover;

/// Pause after a fault.
const PAUSE: Duration = Duration::from_secs(1);
/// Pauses between two looks at a namespace whose content takes its time to go.
const LOOKS: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));
/// The finalizer of a namespace whose content is to be deleted.
const KUBERNETES: &str = "kubernetes";
/// Objects that are looked at to tell what is left of a resource.
const SEEN: usize = 500;
/// Where pods find the authorities.
const AUTHORITIES: &str = "kube-root-ca.crt";

/// When namespaces that wait are looked at again.
struct Look {
    pause: Duration,
    next: Instant,
}

impl Look {
    /// One more waits: the next look is soon, and not put off for those that waited before.
    fn hasten(&mut self, is_first: bool) {
        let soon = Instant::now() + LOOKS.0;
        self.pause = LOOKS.0;
        self.next = if is_first { soon } else { soon.min(self.next) };
    }

    /// All were looked at.
    fn postpone(&mut self) {
        self.pause = (self.pause * 2).min(LOOKS.1);
        self.next = Instant::now() + self.pause;
    }
}

impl ApiServer {
    /// Looks after all namespaces for as long as it is polled.
    pub(crate) async fn tend_namespaces(&self) {
        let mut authorities = self.authorities.subscribe();
        loop {
            let Err(error) = self.tend(&mut authorities).await else { return };
            tracing::warn!(%error, "cannot look after the namespaces; it is tried again");
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn tend(&self, authorities: &mut watch::Receiver<String>) -> Result<()> {
        let cache = |plural| -> Result<_> {
            self.engine.caches.of(self.registry.get("", "v1", plural).ok_or_else(Error::unknown_resource)?)
        };
        let (namespaces, accounts) = (cache("namespaces")?, cache("serviceaccounts")?);
        let (all, revision) = namespaces.objects("").await?;
        let mut changes = namespaces.follow(revision);
        let mut losses = accounts.follow(accounts.objects("").await?.1);
        let maps = cache("configmaps")?;
        let mut written = maps.follow(maps.objects("").await?.1);
        let mut due: BTreeSet<String> = all.iter().map(|namespace| namespace.name().to_owned()).collect();
        let mut waiting = BTreeSet::new();
        let mut look = Look { pause: LOOKS.0, next: Instant::now() };
        loop {
            for name in std::mem::take(&mut due) {
                // One that cannot be looked after keeps no other waiting.
                let is_done = recover(self.tend_one(&name)).await.unwrap_or_else(|error| {
                    tracing::warn!(%error, namespace = name, "cannot look after a namespace; it is tried again");
                    false
                });
                if is_done {
                    waiting.remove(&name);
                } else if waiting.insert(name) {
                    look.hasten(waiting.len() == 1);
                }
            }
            tokio::select! {
                followed = changes.next() => due.extend(changed(&followed?, false)),
                followed = losses.next() => due.extend(changed(&followed?, true)),
                followed = written.next() => due.extend(bereft(&followed?)),
                renewed = authorities.changed() => {
                    if renewed.is_err() {
                        return Ok(());
                    }
                    due.extend(namespaces.objects("").await?.0.iter().map(|one| one.name().to_owned()));
                }
                () = tokio::time::sleep_until(look.next), if !waiting.is_empty() => {
                    due.extend(waiting.iter().cloned());
                    look.postpone();
                }
            }
        }
    }

    /// Brings one in order; answers false where it has to be looked at again.
    async fn tend_one(&self, name: &str) -> Result<bool> {
        let namespace = self.target("", "namespaces", "", name)?;
        let found = match self.engine.get(&namespace, false).await {
            Err(error) if error.code() == 404 => return Ok(true),
            found => found?.value()?,
        };
        let done = match object::at(&found, "metadata.deletionTimestamp") {
            Some(_) => self.empty(&namespace, &found).await,
            None => self.furnish(name).await.map(|()| true),
        };
        match done {
            // It is on its way out, or somebody else was faster: it comes up again. One that is to go is looked at
            // until it is gone.
            Err(error) if matches!(error.code(), 403 | 404 | 409) => {
                Ok(object::at(&found, "metadata.deletionTimestamp").is_none())
            }
            done => done,
        }
    }

    /// What every namespace has.
    async fn furnish(&self, namespace: &str) -> Result<()> {
        let account = json!({ "metadata": { "name": "default" } });
        self.ensure("", "serviceaccounts", namespace, account).await?;
        let authorities = self.authorities.borrow().clone();
        let map = json!({
            "metadata": {
                "name": AUTHORITIES,
                "annotations": {
                    "kubernetes.io/description": "Authorities of the API server's certificate, for use inside of the cluster."
                },
            },
            "data": { "ca.crt": authorities },
        });
        self.keep_map(namespace, map).await
    }

    /// Deletes what is in a namespace; lets it go when nothing is left.
    async fn empty(&self, namespace: &Target, found: &Value) -> Result<bool> {
        let finalizers = object::at(found, "spec.finalizers").and_then(Value::as_array);
        if finalizers.is_none_or(|finalizers| !finalizers.contains(&KUBERNETES.into())) {
            return Ok(true);
        }
        let registry = self.registry();
        let pods = registry.get("", "v1", "pods").into_iter();
        // Each resource once: in its storage version, or in another where that is not served.
        let as_kept = registry.iter().filter(|resource| resource.is_as_kept());
        let mut seen: BTreeSet<String> = as_kept.map(|resource| resource.qualified()).collect();
        let is_cleared = |resource: &&Arc<Resource>| {
            resource.namespaced
                && resource.builtin() != "Pod"
                && (resource.is_as_kept() || resource.custom.is_some() && seen.insert(resource.qualified()))
        };
        let resources: Vec<&Arc<Resource>> = pods.chain(registry.iter().filter(is_cleared)).collect();
        let mut remains = Remains::default();
        for resource in resources {
            remains.add(resource, &self.clear(resource, &namespace.name).await?)?;
            // What pods use must outlive them.
            if resource.builtin() == "Pod" && !remains.is_empty() {
                break;
            }
        }
        if remains.is_empty() {
            for (resource, count) in self.clear_remotes(&namespace.name).await? {
                remains.keep(resource, count);
            }
        }
        if !remains.is_empty() {
            return self.tell(namespace, remains).await.map(|()| false);
        }
        let part = namespace.resource.subresources.iter().find(|part| part.part == Part::Finalize).cloned();
        let target = Target { part, ..namespace.clone() };
        let change = Change::edit(|namespace| {
            if let Some(finalizers) = namespace["spec"]["finalizers"].as_array_mut() {
                finalizers.retain(|finalizer| finalizer != KUBERNETES);
            }
            Ok(())
        });
        self.engine.update(&Writer::server(), &target, &change).await.map(|_| true)
    }

    /// Tells users what a namespace waits for.
    async fn tell(&self, namespace: &Target, remains: Remains) -> Result<()> {
        let change = Change::edit(move |namespace| {
            namespace["status"]["conditions"] = remains.conditions(&namespace["status"]["conditions"]);
            Ok(())
        });
        self.engine.update(&Writer::server(), &namespace.clone().below("status"), &change).await.map(drop)
    }

    /// Deletes all objects of a resource in a namespace; answers what is left of them.
    async fn clear(&self, resource: &Arc<Resource>, namespace: &str) -> Result<Listed> {
        let query = ListQuery::newest(Selector::new(resource, namespace, "", "")?);
        let one = ListQuery { limit: 1, ..query.clone() };
        let mut unreadable = Vec::new();
        let found = self.engine.list_noting(resource, &one, &mut unreadable).await?;
        if found.objects.is_empty() && unreadable.is_empty() {
            return Ok(found);
        }
        let options =
            DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() };
        self.engine.delete_collection(&Writer::server(), resource, &query, &options).await?;
        self.engine.list(resource, &ListQuery { limit: SEEN, ..query }).await
    }
}

/// The namespaces whose authorities somebody has changed or taken away.
fn bereft(followed: &Followed) -> Vec<String> {
    let changes = followed.changes.iter().filter(|change| change.before.is_some());
    let objects = changes.filter_map(|change| change.after.as_ref().or(change.before.as_ref()));
    objects.filter(|map| map.name() == AUTHORITIES).map(|map| map.namespace().to_owned()).collect()
}

/// The namespaces that changed; or those in which something was lost.
fn changed(followed: &Followed, losses: bool) -> Vec<String> {
    let changes = followed.changes.iter().filter(|change| !losses || change.after.is_none());
    let objects = changes.filter_map(|change| change.after.as_ref().or(change.before.as_ref()));
    objects.map(|object| if losses { object.namespace() } else { object.name() }.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_waits_is_not_put_off_by_others() {
        let mut look = Look { pause: LOOKS.1, next: Instant::now() };
        look.hasten(true);
        let due = look.next;
        look.hasten(false);
        assert_eq!(look.next, due);
    }
}
