//! An API server in memory, which can be away and whose watches can lag.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_kube::{ByteStream, Client, Error, Method, Request};
use tokio::sync::watch;

#[derive(Default)]
pub(super) struct State {
    /// Every change, with its resource; the resourceVersion of each is its position, from 1.
    log: Vec<(&'static str, &'static str, Value)>,
    /// Watches deliver nothing.
    pub(super) lagging: bool,
    pub(super) away: bool,
}

#[derive(Default)]
pub(super) struct Server {
    pub(super) state: watch::Sender<State>,
    /// The paths that were listed.
    pub(super) lists: Mutex<Vec<String>>,
    /// `REASON OBJECT: MESSAGE`.
    pub(super) events: Mutex<Vec<String>>,
}

impl Server {
    fn record(&self, resource: &'static str, kind: &'static str, mut object: Value) -> Value {
        self.state.send_modify(|state| {
            object["metadata"]["resourceVersion"] = (state.log.len() + 1).to_string().into();
            state.log.push((resource, kind, object.clone()));
        });
        object
    }

    pub(super) fn put(&self, resource: &'static str, object: Value) -> Value {
        self.record(resource, "MODIFIED", object)
    }

    pub(super) fn delete(&self, resource: &'static str, object: Value) {
        self.record(resource, "DELETED", object);
    }

    /// The watches that are open.
    pub(super) fn watches(&self) -> usize {
        self.state.receiver_count()
    }
}

/// The resource of a path, its namespace if it has one, and its query.
fn parts(path: &str) -> (&str, Option<&str>, &str) {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let namespace = path.split_once("/namespaces/").and_then(|(_, rest)| rest.split('/').next());
    (path.rsplit('/').next().unwrap(), namespace, query)
}

#[async_trait]
impl Client for Server {
    async fn send(&self, request: Request) -> Result<Bytes, Error> {
        let state = self.state.borrow();
        if state.away {
            return Err(Error::Transport("connection refused".to_owned()));
        }
        if request.method != Method::GET {
            let event: Value = serde_json::from_slice(&request.body).unwrap();
            let fields = [&event["reason"], &event["involvedObject"]["name"], &event["message"]];
            let [reason, object, message] = fields.map(|field| field.as_str().unwrap_or_default());
            self.events.lock().push(format!("{reason} {object}: {message}"));
            return Ok("{}".into());
        }
        self.lists.lock().push(request.path.clone());
        let (wanted, namespace, _) = parts(&request.path);
        let mut objects = BTreeMap::new();
        for (_, kind, object) in state.log.iter().filter(|change| change.0 == wanted) {
            let metadata = &object["metadata"];
            let listed = *kind != "DELETED" && namespace.is_none_or(|name| metadata["namespace"] == name);
            objects
                .insert(format!("{}/{}", metadata["namespace"], metadata["name"]), listed.then_some(object));
        }
        let items: Vec<_> = objects.into_values().flatten().collect();
        Ok(json!({"metadata": {"resourceVersion": state.log.len().to_string()}, "items": items})
            .to_string()
            .into())
    }

    async fn watch(&self, path: String) -> Result<ByteStream, Error> {
        let (wanted, _, query) = parts(&path);
        let after: usize = query.rsplit('=').next().unwrap().parse().unwrap();
        let start = (self.state.subscribe(), wanted.to_owned(), after);
        let changes = futures::stream::unfold(start, |(mut receiver, wanted, after)| async move {
            let has_news = |state: &State| state.away || (!state.lagging && state.log.len() > after);
            let line = {
                let state = receiver.wait_for(has_news).await.ok().filter(|state| !state.away)?;
                let (resource, kind, object) = &state.log[after];
                if *resource == wanted {
                    format!("{}\n", json!({"type": kind, "object": object}))
                } else {
                    String::new()
                }
            };
            Some((Ok(line.into()), (receiver, wanted, after + 1)))
        });
        Ok(changes.boxed())
    }
}
