//! Replica sets and replication controllers: as many pods as are wanted.

use std::collections::HashMap;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::object;

use crate::conditions;
use crate::controller::Controller;
use crate::key::Key;
use crate::lister::Lister;
use crate::owner::{self, Owner};
use crate::pod::{self, Name, Pod};
use crate::work::{Work, exactly};

/// Pods that are made or deleted in one go.
pub(crate) const BURST: usize = 500;
/// Those of them that are at the store at a time.
const AT_ONCE: usize = 32;

/// Looks after all sets of a resource.
pub(crate) struct Replicas {
    name: &'static str,
    sets: Lister,
    pods: Lister,
}

impl Replicas {
    /// For replica sets.
    pub(crate) fn sets(client: &Client) -> Result<Replicas> {
        Replicas::new(client, "replicaset-controller", "apps", "replicasets")
    }

    /// For replication controllers.
    pub(crate) fn controllers(client: &Client) -> Result<Replicas> {
        Replicas::new(client, "replication-controller", "", "replicationcontrollers")
    }

    fn new(client: &Client, name: &'static str, group: &str, plural: &str) -> Result<Replicas> {
        Ok(Replicas {
            name,
            sets: Lister::new(client, group, plural)?,
            pods: Lister::new(client, "", "pods")?,
        })
    }

    /// Makes or deletes pods until there are as many as are wanted.
    async fn manage(&self, work: &Work, set: &Owner<'_>, active: &[Pod]) -> Result<()> {
        let wanted = wanted(set.object);
        if active.len() < wanted {
            return self.grow(work, set, (wanted - active.len()).min(BURST)).await;
        }
        let mut crowds: HashMap<&str, usize> = HashMap::new();
        active.iter().for_each(|pod| *crowds.entry(pod.node()).or_default() += 1);
        let now = object::now();
        let mut victims: Vec<&Pod> = active.iter().collect();
        victims.sort_by_cached_key(|pod| pod::rank(pod, crowds[pod.node()], now));
        victims.truncate((active.len() - wanted).min(BURST));
        delete(work, &self.pods, set.object, &victims).await
    }

    async fn grow(&self, work: &Work, set: &Owner<'_>, missing: usize) -> Result<()> {
        let template = &set.object["spec"]["template"];
        create(work, &self.pods, set.object, missing, |_| {
            pod::from_template(template, set, Name::Begins(format!("{}-", set.key.name)))
        })
        .await
    }

    fn status(&self, set: &Value, active: &[Pod], failure: Option<&Error>) -> Value {
        let (now, min_ready) = (object::now(), min_ready(set));
        let labels = set["spec"]["template"]["metadata"]["labels"].as_object();
        let is_labeled = |pod: &&Pod| {
            let mut labels = labels.into_iter().flatten();
            labels.all(|(key, value)| pod.stored.label(key) == value.as_str())
        };
        let mut status = json!({
            "replicas": active.len(),
            "fullyLabeledReplicas": active.iter().filter(is_labeled).count(),
            "readyReplicas": active.iter().filter(|pod| pod.is_ready()).count(),
            "availableReplicas": active.iter().filter(|pod| pod.is_available(min_ready, now)).count(),
            "observedGeneration": set["metadata"]["generation"],
        });
        conditions::keep(&mut status, set);
        match failure {
            // The message may name a generated pod: rewritten at each attempt, the status would never settle.
            Some(_) if conditions::holds(&status, "ReplicaFailure") => {}
            Some(error) => {
                let reason = if active.len() < wanted(set) { "FailedCreate" } else { "FailedDelete" };
                conditions::set(&mut status, "ReplicaFailure", "True", reason, &error.to_string());
            }
            None => conditions::remove(&mut status, "ReplicaFailure"),
        }
        status
    }
}

#[async_trait]
impl Controller for Replicas {
    fn name(&self) -> &'static str {
        self.name
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.sets, &self.pods]
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        owner::due(&self.sets, kind, change)
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.sets.get(key) else { return Ok(None) };
        let set = stored.value()?;
        let owner = Owner::new(&self.sets, key, &set)?;
        let mut pods = Pod::all(&owner.claim(work, &self.pods).await?)?;
        pods.retain(Pod::is_active);
        let managed = match owner.is_deleting() {
            true => Ok(()),
            false => self.manage(work, &owner, &pods).await,
        };
        let status = self.status(&set, &pods, managed.as_ref().err());
        work.report(&self.sets, key, &set, counted(status)).await?;
        managed?;
        Ok(pod::next_available(&pods, min_ready(&set), object::now()))
    }
}

/// How many pods an object wants.
pub(crate) fn wanted(object: &Value) -> usize {
    object["spec"]["replicas"].as_u64().map_or(1, |count| usize::try_from(count).unwrap_or(usize::MAX))
}

/// For how many seconds its pods must be ready before they count.
pub(crate) fn min_ready(object: &Value) -> i64 {
    object["spec"]["minReadySeconds"].as_i64().unwrap_or(0)
}

/// A status as it is kept: without counts of nothing, but for that of all replicas.
pub(crate) fn counted(mut status: Value) -> Value {
    if let Some(fields) = status.as_object_mut() {
        fields.retain(|name, value| name == "replicas" || *value != 0 && !value.is_null());
    }
    status
}

/// Makes some pods: one, and if that is possible, twice as many each time.
pub(crate) async fn create(
    work: &Work,
    pods: &Lister,
    owner: &Value,
    count: usize,
    make: impl Fn(usize) -> Value,
) -> Result<()> {
    let namespace = object::text(owner, "metadata.namespace");
    let (mut made, mut batch) = (0, 1);
    while made < count {
        let size = batch.min(count - made);
        let tries = (made..made + size).map(|index| work.create(pods, namespace, make(index)));
        let mut failure = None;
        for outcome in join_all(tries).await {
            match outcome {
                Ok(pod) => {
                    let name = object::text(&pod, "metadata.name");
                    work.tell(owner, "SuccessfulCreate", format!("Created pod: {name}"));
                }
                Err(error) => failure = Some(error),
            }
        }
        if let Some(error) = failure {
            // Everything here goes with its namespace.
            if error.to_string().contains("because it is being terminated") {
                return Ok(());
            }
            work.warn(owner, "FailedCreate", format!("Error creating: {error}"));
            return Err(error);
        }
        (made, batch) = (made + size, (batch * 2).min(AT_ONCE));
    }
    Ok(())
}

/// Deletes some pods, at most [`BURST`]: their deletion brings the owner up again for the rest.
pub(crate) async fn delete(work: &Work, pods: &Lister, owner: &Value, victims: &[&Pod]) -> Result<()> {
    for some in victims[..victims.len().min(BURST)].chunks(AT_ONCE) {
        let tries = some.iter().map(async |pod| {
            let deleted = work.delete(pods, &pod.key(), exactly(pod.uid())).await;
            match &deleted {
                Ok(()) => work.tell(owner, "SuccessfulDelete", format!("Deleted pod: {}", pod.name())),
                Err(error) => work.warn(owner, "FailedDelete", format!("Error deleting: {error}")),
            }
            deleted
        });
        join_all(tries).await.into_iter().collect::<Result<()>>()?;
    }
    Ok(())
}
