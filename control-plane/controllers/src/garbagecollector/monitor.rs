//! Lists and watches a resource of an aggregated API, whose objects are not in the datastore.
//!
//! Upstream: the monitors of the `GraphBuilder` in `pkg/controller/garbagecollector`.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use serde::Deserialize;
use skiff_kube::dynamic::ApiResource;
use skiff_kube::meta::ListMeta;
use skiff_kube::metadata::{Metadata, MetadataEvent, PartialObjectMetadata};
use skiff_kube::recovery::recover;
use skiff_kube::{Backoff, Error, Loopback, Request, escape};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

const PAGE_SIZE: usize = 250;
const MAX_OBJECTS: usize = 100_000;
const MAX_PAGES: usize = 1000;
const MAX_EVENT_BYTES: usize = 32 << 20;
/// The server is asked to end a watch after so long. One that lasts twice as long has lost its connection.
const WATCH_TIMEOUT: Duration = Duration::from_secs(300);
const REWATCH_DELAY: Duration = Duration::from_secs(1);
const RELIST: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Updates that the monitors may be ahead of the graph.
const MAX_PENDING_UPDATES: usize = 256;

enum Update {
    Object(Box<MetadataEvent>),
    /// Follows the objects of a monitor's first list.
    Synced(Arc<ApiResource>),
}

/// The monitors and what they have seen. They outlive a graph: a new one must know the dependents in an API that is
/// down, or they would be deleted instead of orphaned.
pub(super) struct Monitors {
    client: Arc<dyn Loopback>,
    running: Vec<Running>,
    sender: mpsc::Sender<Update>,
    updates: mpsc::Receiver<Update>,
}

struct Running {
    /// Its address tells this monitor's updates from those of a stopped one.
    resource: Arc<ApiResource>,
    objects: HashMap<Box<str>, Metadata>,
    has_synced: bool,
    task: AbortHandle,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Monitors {
    pub(super) fn new(client: Arc<dyn Loopback>) -> Monitors {
        let (sender, updates) = mpsc::channel(MAX_PENDING_UPDATES);
        Monitors { client, running: Vec::new(), sender, updates }
    }

    /// Monitors these resources and no others, each in one of its versions.
    pub(super) fn sync(&mut self, resources: &[Arc<ApiResource>]) {
        self.running.retain(|monitor| resources.contains(&monitor.resource));
        let mut names: HashSet<_> =
            self.running.iter().map(|monitor| monitor.resource.qualified_name()).collect();
        for resource in resources.iter().filter(|resource| names.insert(resource.qualified_name())) {
            let resource = Arc::new(ApiResource::clone(resource));
            let task =
                tokio::spawn(run(self.client.clone(), resource.clone(), self.sender.clone())).abort_handle();
            self.running.push(Running { resource, objects: HashMap::new(), has_synced: false, task });
        }
    }

    pub(super) fn have_synced(&self) -> bool {
        self.running.iter().all(|monitor| monitor.has_synced)
    }

    /// Reports again the objects that exist.
    pub(super) fn replay(&self, mut report: impl FnMut(MetadataEvent)) {
        for Running { resource, objects, .. } in &self.running {
            for (key, metadata) in objects {
                report(MetadataEvent {
                    key: key.clone(),
                    resource: resource.clone(),
                    metadata: Some(metadata.clone()),
                });
            }
        }
    }

    /// Waits for an update; returns its event, if it has one. It is cancel safe.
    pub(super) async fn next_update(&mut self) -> Option<MetadataEvent> {
        match self.updates.recv().await? {
            Update::Synced(resource) => {
                self.find(&resource)?.has_synced = true;
                None
            }
            Update::Object(event) => {
                let objects = &mut self.find(&event.resource)?.objects;
                match &event.metadata {
                    Some(metadata) => objects.insert(event.key.clone(), metadata.clone()),
                    None => objects.remove(&event.key),
                };
                Some(*event)
            }
        }
    }

    fn find(&mut self, resource: &Arc<ApiResource>) -> Option<&mut Running> {
        self.running.iter_mut().find(|monitor| Arc::ptr_eq(&monitor.resource, resource))
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Page {
    metadata: ListMeta,
    items: Option<Vec<PartialObjectMetadata>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum EventType {
    Added,
    Modified,
    Deleted,
    Bookmark,
    Error,
}

#[derive(Deserialize)]
struct Event {
    r#type: EventType,
    object: PartialObjectMetadata,
}

struct Monitor {
    client: Arc<dyn Loopback>,
    resource: Arc<ApiResource>,
    updates: mpsc::Sender<Update>,
    path: String,
    /// The keys of the objects that were reported to exist.
    known: HashSet<Box<str>>,
    has_synced: bool,
}

async fn run(
    client: Arc<dyn Loopback>,
    resource: Arc<ApiResource>,
    updates: mpsc::Sender<Update>,
) -> Infallible {
    let path = format!("/apis/{}/{}", resource.api_version(), resource.plural);
    let mut monitor = Monitor { client, resource, updates, path, known: HashSet::new(), has_synced: false };
    let mut backoff = RELIST;
    loop {
        let Err(error) = recover(monitor.list_and_watch(&mut backoff)).await;
        tracing::warn!(path = monitor.path, %error, "garbage collector watch of an aggregated API failed; relisting");
        sleep(backoff.delay()).await;
    }
}

impl Monitor {
    async fn list_and_watch(&mut self, backoff: &mut Backoff) -> Result<Infallible, Error> {
        let mut version = self.list().await?;
        if !std::mem::replace(&mut self.has_synced, true) {
            self.send(Update::Synced(self.resource.clone())).await;
        }
        loop {
            let overdue = |_| Error::Transport("the watch outlived its timeout".to_owned());
            timeout(2 * WATCH_TIMEOUT, self.watch(&mut version)).await.map_err(overdue)??;
            backoff.reset();
            sleep(REWATCH_DELAY).await;
        }
    }

    /// Reports all objects, and those that went while it did not watch; returns the resourceVersion.
    async fn list(&mut self) -> Result<String, Error> {
        let (mut gone, mut token) = (self.known.clone(), String::new());
        for _ in 0..MAX_PAGES {
            let path = format!("{}?limit={PAGE_SIZE}&continue={}", self.path, escape(&token));
            let page: Page = serde_json::from_slice(&self.client.send(Request::get(path)).await?)?;
            for object in page.items.unwrap_or_default() {
                let key = self.key(&object.metadata);
                gone.remove(&key);
                self.report(key, Some(object.metadata)).await;
            }
            token = page.metadata.continue_.unwrap_or_default();
            if token.is_empty() {
                for key in gone {
                    self.report(key, None).await;
                }
                return Ok(page.metadata.resource_version.unwrap_or_default());
            }
        }
        Err(Error::Decode(format!("the list has more than {MAX_PAGES} pages")))
    }

    async fn watch(&mut self, version: &mut String) -> Result<(), Error> {
        let (seconds, from) = (WATCH_TIMEOUT.as_secs(), escape(version));
        let query =
            format!("watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}&resourceVersion={from}");
        let (mut pieces, mut line) = (self.client.watch(format!("{}?{query}", self.path)).await?, Vec::new());
        while let Some(piece) = pieces.next().await.transpose()? {
            let parts: Vec<_> = piece.split_inclusive(|byte| *byte == b'\n').collect();
            for part in parts {
                line.extend_from_slice(part);
                if line.len() > MAX_EVENT_BYTES {
                    return Err(Error::Decode(format!("an event has more than {MAX_EVENT_BYTES} bytes")));
                }
                if part.ends_with(b"\n") {
                    *version = self.handle(serde_json::from_slice(&std::mem::take(&mut line))?).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns the event's resourceVersion.
    async fn handle(&mut self, event: Event) -> Result<String, Error> {
        let mut metadata = event.object.metadata;
        let (key, version) = (self.key(&metadata), metadata.resource_version.take());
        match event.r#type {
            EventType::Added | EventType::Modified => self.report(key, Some(metadata)).await,
            EventType::Deleted => self.report(key, None).await,
            EventType::Bookmark => {}
            EventType::Error => return Err(Error::Transport("the watch ended with an error".to_owned())),
        }
        Ok(version.unwrap_or_default())
    }

    fn key(&self, object: &Metadata) -> Box<str> {
        format!("{}/{}/{}", self.path, object.namespace.as_deref().unwrap_or_default(), object.name).into()
    }

    async fn report(&mut self, key: Box<str>, metadata: Option<Metadata>) {
        self.known.remove(&key);
        if metadata.is_some() {
            if self.known.len() >= MAX_OBJECTS {
                return;
            }
            self.known.insert(key.clone());
        }
        self.send(Update::Object(Box::new(MetadataEvent { key, resource: self.resource.clone(), metadata })))
            .await;
    }

    async fn send(&self, update: Update) {
        // The monitors are stopped with their receiver.
        let _ = self.updates.send(update).await;
    }
}
