//! The clients of one endpoint: a writer, a lister and an informer of ConfigMaps that all endpoints share.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use jepsen_tests::cluster::history::{Endpoint, Event, List, Object, Outcome, Time, Verb, Watch, Write};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};
use skiff_test_support::Rng;
use skiff_testbed::items;
use tokio::runtime::Runtime;
use tokio::sync::RwLock;

use super::client::{Client, Error, Seen, every, name_of, revision};
use super::recorder::Recorder;

const CONFIGMAPS: &str = "/api/v1/namespaces/default/configmaps";
/// The newest objects, for which the writers contend.
const HOT: usize = 6;
/// Beyond this many objects the oldest is deleted. Until then each is listed many times.
const KEPT: usize = 24;
const LIST_INTERVAL: Duration = Duration::from_secs(2);
/// A silent watch is resumed after this; the HTTP/2 health check of client-go takes 45 s.
const IDLE: Duration = Duration::from_secs(3);

/// What the clients of all endpoints share.
pub(super) struct Workload {
    recorder: Recorder,
    /// The names whose creation was acknowledged, newest first.
    objects: Mutex<VecDeque<String>>,
    rng: Mutex<Rng>,
    /// Each write holds this for reading.
    stopped: RwLock<bool>,
}

impl Workload {
    pub(super) fn new(recorder: Recorder, seed: u64) -> Arc<Workload> {
        let rng = Mutex::new(Rng::new(seed));
        Arc::new(Workload { recorder, objects: Mutex::default(), rng, stopped: RwLock::new(false) })
    }

    /// Starts the clients of an endpoint, with a write at every `interval`. They end with the runtime.
    pub(super) fn spawn(
        self: &Arc<Self>,
        runtime: &Runtime,
        endpoint: Endpoint,
        client: Client,
        interval: Duration,
    ) {
        let caller = self.caller(endpoint, client);
        let (writer, lister) = (caller.clone(), caller.clone());
        runtime.spawn(every(interval, move || writer.clone().write()));
        runtime.spawn(every(LIST_INTERVAL, move || {
            let consistent = lister.workload.rng.lock().chance(75);
            lister.clone().list(consistent)
        }));
        runtime.spawn(caller.watch());
    }

    pub(super) fn caller(self: &Arc<Self>, endpoint: Endpoint, client: Client) -> Caller {
        Caller { workload: self.clone(), endpoint, client }
    }

    /// Waits for the writes in flight, and allows no more.
    pub(super) fn stop_writing(&self) {
        *self.stopped.blocking_write() = true;
    }

    /// Chooses a write, and records it with an unknown outcome: its host may lose power at any time.
    fn begin(&self, endpoint: &Endpoint) -> (usize, Verb, String) {
        let (mut rng, mut objects, mut history) =
            (self.rng.lock(), self.objects.lock(), self.recorder.history());
        let index = history.writes.len();
        let (verb, name) = if objects.len() < HOT || rng.chance(8) {
            (Verb::Create, format!("set-{index}"))
        } else if let Some(oldest) = objects.remove(KEPT) {
            (Verb::Delete, oldest)
        } else {
            let verb = if rng.chance(20) { Verb::Update } else { Verb::Patch };
            (verb, objects[rng.below(HOT as u64) as usize].clone())
        };
        let (endpoint, start) = (endpoint.clone(), self.recorder.now());
        history.writes.push(Write { endpoint, verb, name: name.clone(), start, outcome: Outcome::Unknown });
        (index, verb, name)
    }
}

/// The workload at one endpoint.
#[derive(Clone)]
pub(super) struct Caller {
    workload: Arc<Workload>,
    endpoint: Endpoint,
    client: Client,
}

impl Caller {
    async fn write(self) {
        let Workload { recorder, objects, stopped, .. } = &*self.workload;
        let stopped = stopped.read().await;
        if *stopped {
            return;
        }
        let (index, verb, name) = self.workload.begin(&self.endpoint);
        let outcome = match self.send(index, verb, &name).await {
            Ok(response) => {
                if verb == Verb::Create {
                    objects.lock().push_front(name);
                }
                let revision = revision(&response).filter(|_| verb != Verb::Delete);
                Outcome::Acknowledged { at: recorder.now(), revision }
            }
            Err(Error::Status(400..500, _)) => Outcome::Rejected,
            Err(Error::Transport(error)) if error.is_connect() => Outcome::Rejected,
            Err(_) => Outcome::Unknown,
        };
        recorder.history().writes[index].outcome = outcome;
    }

    async fn send(&self, index: usize, verb: Verb, name: &str) -> Result<Value, Error> {
        let path = format!("{CONFIGMAPS}/{name}");
        let (method, path, mut body) = match verb {
            Verb::Create => (Method::POST, CONFIGMAPS, json!({"metadata": {"name": name}})),
            Verb::Patch => (Method::PATCH, path.as_str(), json!({})),
            Verb::Update => (Method::PUT, path.as_str(), self.client.get(&path).await?),
            Verb::Delete => return self.client.send(Method::DELETE, &path, &json!({})).await,
        };
        body["data"][index.to_string()] = json!("x");
        self.client.send(method, path, &body).await
    }

    pub(super) async fn list(self, consistent: bool) -> Result<(), Error> {
        let start = self.workload.recorder.now();
        let query = if consistent { "" } else { "?resourceVersion=0" };
        let response = self.client.get(&format!("{CONFIGMAPS}{query}")).await?;
        let list = self.decode_list(&response, consistent, start);
        self.workload.recorder.history().lists.push(list);
        Ok(())
    }

    fn decode_list(&self, response: &Value, consistent: bool, start: Time) -> List {
        List {
            endpoint: self.endpoint.clone(),
            consistent,
            start,
            end: self.workload.recorder.now(),
            revision: revision(response).unwrap_or(0),
            objects: items(&response["items"]).iter().map(|item| (name_of(item), decode(item))).collect(),
        }
    }

    async fn watch(self) {
        // An agent's load balancer has to end a watch on a failed server by itself.
        let idle = if matches!(self.endpoint, Endpoint::Agent(_)) { Duration::MAX } else { IDLE };
        let recorder = &self.workload.recorder;
        let (mut start, mut current) = (0, 0);
        let record = |seen: Seen| {
            let (at, watches) = (recorder.now(), &mut recorder.history().watches);
            let revision = match seen {
                Seen::Listing => {
                    start = at;
                    return;
                }
                Seen::List(response) => {
                    current = watches.len();
                    watches.push(Watch {
                        list: self.decode_list(&response, true, start),
                        events: Vec::new(),
                        through: 0,
                    });
                    watches[current].list.revision
                }
                Seen::Event(kind, object) => {
                    watches[current].events.push(Event {
                        at,
                        kind,
                        name: name_of(&object),
                        object: decode(&object),
                    });
                    revision(&object).unwrap_or(0)
                }
                Seen::Bookmark(revision) => revision,
            };
            watches[current].through = watches[current].through.max(revision);
        };
        self.client.clone().reflect(CONFIGMAPS, idle, record).await;
    }
}

fn decode(configmap: &Value) -> Object {
    let keys = configmap["data"].as_object().into_iter().flat_map(|data| data.keys());
    Object {
        revision: revision(configmap).unwrap_or(0),
        elements: keys.filter_map(|key| key.parse().ok()).collect(),
    }
}
