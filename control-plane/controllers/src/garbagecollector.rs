//! Garbage collection: what belonged to objects that are gone goes too; what an owner waits for
//! goes first; what an owner is to leave alone is let go.
//!
//! It follows who owns whom over all resources, and never looks for it.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use serde_json::Value;
use skiff_apiserver::Client;
use skiff_apiserver::engine::{DeleteOptions, FOREGROUND, ORPHAN, Propagation, Target};
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::object;
use skiff_apiserver::ownership::{Graph, Node, Owned, Uid};
use skiff_kube::recovery::recover;
use tokio::time::Instant;

use crate::queue::Queue;
use crate::work::uid;

/// Objects that are looked at at a time.
const WORKERS: usize = 16;
/// Pause before everything is read anew.
const PAUSE: Duration = Duration::from_secs(1);

/// Collects garbage for as long as it is polled.
pub(crate) async fn run(client: Client) {
    loop {
        let Err(error) = recover(collect(&client)).await else { return };
        tracing::warn!(%error, "the garbage collector has lost track; everything is read anew");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Ends only with an error.
async fn collect(client: &Client) -> Result<()> {
    let mut changes = client.ownership().await?;
    let collector = Collector { client: client.clone(), graph: changes.graph() };
    let mut queue: Queue<Uid> = Queue::default();
    let mut working = FuturesUnordered::new();
    loop {
        while working.len() < WORKERS
            && let Some(uid) = queue.next(Instant::now())
        {
            let collector = &collector;
            working.push(async move {
                let outcome = recover(collector.look(&uid)).await;
                (uid, outcome)
            });
        }
        let wakes = queue.wakes().filter(|_| working.len() < WORKERS);
        tokio::select! {
            due = changes.next() => due?.into_iter().for_each(|uid| queue.add(uid)),
            Some((uid, outcome)) = working.next(), if !working.is_empty() => match outcome {
                Ok(()) => queue.done(uid, None, Instant::now()),
                Err(error) => {
                    tracing::debug!(%uid, %error, "cannot collect an object yet");
                    queue.failed(uid, Instant::now());
                }
            },
            () = tokio::time::sleep_until(wakes.unwrap_or_else(Instant::now)), if wakes.is_some() => {}
        }
    }
}

struct Collector {
    client: Client,
    graph: Arc<Mutex<Graph>>,
}

/// The owners of an object.
#[derive(Debug, Default)]
struct Owners {
    /// Those that keep it.
    solid: usize,
    /// Those that wait for its end.
    waiting: Vec<String>,
    /// Those that are gone.
    gone: Vec<String>,
}

fn target(node: &Node) -> Target {
    Target::new(&node.resource, &node.namespace, &node.name)
}

impl Collector {
    async fn look(&self, id: &Uid) -> Result<()> {
        let Some(node) = self.graph.lock().get(id).cloned() else { return Ok(()) };
        let live = match self.client.get(&target(&node)).await {
            Err(error) if error.code() == 404 => return Ok(()),
            live => live?,
        };
        if uid(&live) != &**id {
            return Ok(());
        }
        if object::at(&live, "metadata.deletionTimestamp").is_none() {
            return self.consider(&node, &live).await;
        }
        let finalizers = object::finalizers(&live);
        let has = |wanted: &str| finalizers.iter().any(|finalizer| finalizer == wanted);
        if has(ORPHAN) {
            self.orphan(&node, id).await
        } else if has(FOREGROUND) {
            self.wait(&node, id).await
        } else {
            Ok(())
        }
    }

    /// Lets go what an object leaves behind; then it may go.
    async fn orphan(&self, node: &Node, id: &Uid) -> Result<()> {
        let owned = self.graph.lock().owned(id);
        for one in owned {
            self.leave(&one.node, &one.uid, &HashSet::from([id.to_string()])).await?;
        }
        self.release(node, id, ORPHAN).await
    }

    /// An object goes when nothing is left that it must wait for.
    async fn wait(&self, node: &Node, id: &Uid) -> Result<()> {
        let owned: Vec<Owned> = self.graph.lock().owned(id);
        if owned.iter().any(|one| one.blocks) {
            // Each of them is due by itself, and its end makes this one due again.
            return Ok(());
        }
        self.release(node, id, FOREGROUND).await
    }

    async fn release(&self, node: &Node, id: &Uid, finalizer: &'static str) -> Result<()> {
        let change = move |object: &mut Value| {
            if let Some(finalizers) = object["metadata"]["finalizers"].as_array_mut() {
                finalizers.retain(|other| other != finalizer);
            }
            Ok(())
        };
        self.edit(node, id, change).await
    }

    /// Takes owners out of an object.
    async fn leave(&self, node: &Node, id: &Uid, owners: &HashSet<String>) -> Result<()> {
        let owners = owners.clone();
        let change = move |object: &mut Value| {
            let references = &mut object["metadata"]["ownerReferences"];
            if let Some(references) = references.as_array_mut() {
                references.retain(|owner| !owner["uid"].as_str().is_some_and(|uid| owners.contains(uid)));
            }
            Ok(())
        };
        self.edit(node, id, change).await
    }

    /// Objects that own each other would wait for each other for ever.
    async fn unblock(&self, node: &Node, id: &Uid) -> Result<()> {
        let change = |object: &mut Value| {
            let references = object["metadata"]["ownerReferences"].as_array_mut();
            references.into_iter().flatten().for_each(|owner| owner["blockOwnerDeletion"] = false.into());
            Ok(())
        };
        self.edit(node, id, change).await
    }

    /// Changes an object; one that is gone, or another one now, needs no change.
    async fn edit(
        &self,
        node: &Node,
        id: &Uid,
        change: impl Fn(&mut Value) -> Result<()> + Send + Sync + 'static,
    ) -> Result<()> {
        let (id, resource) = (id.clone(), node.resource.clone());
        let checked = move |object: &mut Value| {
            if uid(object) != &*id {
                return Err(Error::not_found(&resource, object::text(object, "metadata.name")));
            }
            change(object)
        };
        match self.client.edit(&target(node), checked).await {
            Err(error) if error.code() == 404 => Ok(()),
            done => done.map(drop),
        }
    }

    /// Deletes an object if all its owners are gone, or wait for it.
    async fn consider(&self, node: &Node, live: &Value) -> Result<()> {
        let owners = self.owners(node, live).await?;
        let id: Uid = uid(live).into();
        let surplus: HashSet<String> = owners.waiting.iter().chain(&owners.gone).cloned().collect();
        if surplus.is_empty() {
            return Ok(());
        }
        if owners.solid > 0 {
            return self.leave(node, &id, &surplus).await;
        }
        let finalizers = object::finalizers(live);
        let has = |wanted: &str| finalizers.iter().any(|finalizer| finalizer == wanted);
        let owned = self.graph.lock().owned(&id);
        let owns = !owned.is_empty();
        let references = live["metadata"]["ownerReferences"].as_array();
        let blocks = references.into_iter().flatten().any(|owner| object::flag(owner, "blockOwnerDeletion"));
        if blocks && !owners.waiting.is_empty() && owned.iter().any(|one| one.node.waits.is_some()) {
            // That is a change, after which it comes up again.
            return self.unblock(node, &id).await;
        }
        let propagation = match () {
            () if has(ORPHAN) => Propagation::Orphan,
            // Who is waited for goes after what it owns itself.
            () if has(FOREGROUND) || !owners.waiting.is_empty() && owns => Propagation::Foreground,
            () => Propagation::Background,
        };
        // Somebody may have given it another owner meanwhile.
        let options = DeleteOptions {
            propagation: Some(propagation),
            uid: id.to_string(),
            version: object::text(live, "metadata.resourceVersion").to_owned(),
            ..DeleteOptions::default()
        };
        match self.client.delete(&target(node), &options).await {
            Err(error) if error.code() == 404 => Ok(()),
            done => done.map(drop),
        }
    }

    async fn owners(&self, node: &Node, live: &Value) -> Result<Owners> {
        let mut owners = Owners::default();
        for owner in live["metadata"]["ownerReferences"].as_array().into_iter().flatten() {
            let id = object::text(owner, "uid");
            let known = self.graph.lock().get(id).cloned();
            match known {
                Some(found) if fits(&found, node) => match found.waits {
                    Some(Propagation::Foreground) => owners.waiting.push(id.to_owned()),
                    _ => owners.solid += 1,
                },
                _ if self.is_gone(owner, node).await? => owners.gone.push(id.to_owned()),
                _ => owners.solid += 1,
            }
        }
        Ok(owners)
    }

    /// Whether an owner that is not known is not there: the store is asked, and not what was
    /// heard of it. What is of a kind that is not served here is nobody's to judge.
    async fn is_gone(&self, owner: &Value, of: &Node) -> Result<bool> {
        let text = |field: &str| object::text(owner, field);
        let Some(resource) = self.client.resource_of(text("apiVersion"), text("kind")) else {
            tracing::debug!(kind = text("kind"), "an owner is of an unknown kind; what it owns stays");
            return Ok(false);
        };
        if resource.namespaced && of.namespace.is_empty() {
            return Ok(true);
        }
        let namespace = if resource.namespaced { &*of.namespace } else { "" };
        match self.client.get(&Target::new(&resource, namespace, text("name"))).await {
            Err(error) if error.code() == 404 => Ok(true),
            found => found.map(|found| uid(&found) != text("uid")),
        }
    }
}

/// An object belongs to one of its namespace, or to one that has none.
fn fits(owner: &Node, of: &Node) -> bool {
    owner.namespace.is_empty() || owner.namespace == of.namespace
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_task(run(context.legacy.client.clone()));
    Ok(())
}
