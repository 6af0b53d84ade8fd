//! A blocking client of the API server, far cheaper to poll with than kubectl.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use reqwest::{Certificate, Client, Identity, Method};
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::{Lab, Node, Pod, eventually, items, text};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const WATCH_RETRY: Duration = Duration::from_millis(200);

/// The administrator's connection to one server, unless a method names another. Paths begin with `/api` or `/apis`.
#[derive(Debug)]
pub struct Api {
    /// Its threads are in the lab's network: every request must run on them.
    runtime: Runtime,
    client: Client,
    url: String,
}

/// One event of a watch of pods.
#[derive(Debug, Clone)]
pub struct Change {
    /// When it arrived.
    pub at: Instant,
    /// Whether the pod is gone.
    pub deleted: bool,
    /// The pod.
    pub pod: Pod,
}

/// Records every version of some pods, across restarts of the server, until it is dropped.
#[derive(Debug)]
pub struct Watch {
    changes: Arc<Mutex<Vec<Change>>>,
    task: JoinHandle<()>,
}

impl Api {
    pub(crate) fn new(lab: &Lab, url: String, ca: &str, certificate_and_key: &str) -> Api {
        // Fails only where one is installed already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let runtime =
            lab.inside(|| tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build());
        let client = Client::builder()
            .no_proxy()
            .tls_certs_only(Certificate::from_pem_bundle(ca.as_bytes()).expect("the server CA"))
            .identity(Identity::from_pem(certificate_and_key.as_bytes()).expect("the client certificate"))
            .build();
        Api { runtime: runtime.expect("a runtime"), client: client.expect("a client"), url }
    }

    /// The status and body of an answer.
    fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<(u16, String), String> {
        self.send_to(&self.url, method, path, body, REQUEST_TIMEOUT)
    }

    fn send_to(
        &self,
        url: &str,
        method: Method,
        path: &str,
        body: Option<&Value>,
        timeout: Duration,
    ) -> Result<(u16, String), String> {
        let kind = match method {
            Method::PATCH => "application/strategic-merge-patch+json",
            _ => "application/json",
        };
        let mut request = self.client.request(method, format!("{url}{path}")).timeout(timeout);
        if let Some(body) = body {
            request = request.header("content-type", kind).body(body.to_string());
        }
        self.execute(path, request)
    }

    /// One request with a JSON body, which for PATCH is a merge patch; gives the status and body of any response.
    pub fn request(&self, method: &str, path: &str, body: &Value) -> Result<(u16, String), String> {
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = self.client.request(method.parse().expect("a method"), format!("{}{path}", self.url));
        self.execute(
            path,
            request.timeout(REQUEST_TIMEOUT).header("content-type", kind).body(body.to_string()),
        )
    }

    fn execute(&self, path: &str, request: reqwest::RequestBuilder) -> Result<(u16, String), String> {
        let answer = self.runtime.spawn(async move {
            let response = request.send().await?;
            Ok((response.status().as_u16(), response.text().await?))
        });
        let answer: reqwest::Result<_> = self.runtime.block_on(answer).expect("the request's task");
        answer.map_err(|error| format!("{path}: {error:?}"))
    }

    /// The body of a successful GET.
    pub fn raw(&self, path: &str) -> Result<String, String> {
        success(path, self.send(Method::GET, path, None)?)
    }

    /// The body of a successful GET at a server.
    pub fn raw_at(&self, server: &Node, path: &str) -> Result<String, String> {
        success(path, self.send_to(&url_of(server), Method::GET, path, None, REQUEST_TIMEOUT)?)
    }

    /// An object or a list at a server.
    pub fn get_at(&self, server: &Node, path: &str) -> Result<Value, String> {
        parse(path, &self.raw_at(server, path)?)
    }

    /// One attempt to create an object at a server. After an error it may exist or not.
    pub fn try_create_at(
        &self,
        server: &Node,
        collection: &str,
        object: &Value,
        timeout: Duration,
    ) -> Result<Value, String> {
        let answer = self.send_to(&url_of(server), Method::POST, collection, Some(object), timeout)?;
        parse(collection, &success(collection, answer)?)
    }

    /// An object or a list.
    pub fn get(&self, path: &str) -> Result<Value, String> {
        parse(path, &self.raw(path)?)
    }

    /// The items of a list.
    pub fn list(&self, path: &str) -> Result<Vec<Value>, String> {
        Ok(items(&self.get(path)?["items"]).to_vec())
    }

    /// Succeeds if there is no such object.
    pub fn absent(&self, path: &str) -> Result<(), String> {
        match self.send(Method::GET, path, None)? {
            (404, _) => Ok(()),
            (status, body) => Err(format!("{path}: {status} {body}")),
        }
    }

    /// Sends a write, again while the server is away or overloaded.
    #[track_caller]
    fn write(&self, method: Method, path: &str, body: Option<&Value>) -> Value {
        let mut repeated = false;
        let (status, answer) = eventually("the server takes a write", || {
            let answer = self.send(method.clone(), path, body).and_then(|(status, answer)| match status {
                429 | 500.. => Err(format!("{path}: {status} {answer}")),
                _ => Ok((status, answer)),
            });
            repeated |= answer.is_err();
            answer
        });
        // An attempt whose answer was lost may have taken effect.
        let done_before = repeated && matches!(status, 404 | 409);
        assert!(status < 300 || done_before, "{method} {path}: {status} {answer}");
        serde_json::from_str(&answer).expect("a JSON answer")
    }

    /// Creates an object in a collection; unknown fields are refused.
    #[track_caller]
    pub fn create(&self, collection: &str, object: &Value) -> Value {
        self.write(Method::POST, &format!("{collection}?fieldValidation=Strict"), Some(object))
    }

    /// Applies a strategic merge patch; unknown fields are refused.
    #[track_caller]
    pub fn patch(&self, path: &str, patch: &Value) -> Value {
        self.write(Method::PATCH, &format!("{path}?fieldValidation=Strict"), Some(patch))
    }

    /// Asks for the deletion of an object or a collection.
    #[track_caller]
    pub fn delete(&self, path: &str) {
        self.write(Method::DELETE, path, None);
    }

    pub(crate) fn try_delete(&self, path: &str) -> Result<(), String> {
        self.send(Method::DELETE, path, None).map(drop)
    }

    /// Watches a collection of pods from now on.
    pub fn watch(&self, collection: &str) -> Watch {
        let list = eventually("the pods are listed", || self.get(collection));
        let mut version = text(&list["metadata"]["resourceVersion"]).to_owned();
        let changes = Arc::new(Mutex::new(Vec::new()));
        let (client, url, sink) = (self.client.clone(), format!("{}{collection}", self.url), changes.clone());
        let task = self.runtime.spawn(async move {
            loop {
                // Whatever ended it, the watch goes on from the last version seen.
                let _ = record(&client, &url, &mut version, &sink).await;
                tokio::time::sleep(WATCH_RETRY).await;
            }
        });
        Watch { changes, task }
    }
}

fn url_of(server: &Node) -> String {
    format!("https://{}", SocketAddr::new(server.host.ips()[0], 6443))
}

fn success(path: &str, (status, body): (u16, String)) -> Result<String, String> {
    if matches!(status, 200 | 201) { Ok(body) } else { Err(format!("{path}: {status} {body}")) }
}

fn parse(path: &str, body: &str) -> Result<Value, String> {
    serde_json::from_str(body).map_err(|error| format!("{path}: {error}"))
}

async fn record(
    client: &Client,
    url: &str,
    version: &mut String,
    changes: &Mutex<Vec<Change>>,
) -> reqwest::Result<()> {
    let url = format!("{url}?watch=true&allowWatchBookmarks=true&resourceVersion={version}");
    let mut response = client.get(url).send().await?;
    if response.status() == 410 {
        version.clear();
    }
    response.error_for_status_ref()?;
    let mut pending = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        let at = Instant::now();
        pending.extend_from_slice(&chunk);
        // Searching a large event from its start for each chunk would be quadratic.
        if !chunk.contains(&b'\n') {
            continue;
        }
        while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = pending.drain(..=end).collect();
            let mut event: Value = serde_json::from_slice(&line).expect("a watch event");
            let object = event["object"].take();
            match text(&event["type"]) {
                // Without a version, a watch begins with the present state.
                "ERROR" if object["code"] == 410 => version.clear(),
                "ERROR" => {}
                kind => {
                    text(&object["metadata"]["resourceVersion"]).clone_into(version);
                    if kind != "BOOKMARK" {
                        changes.lock().push(Change { at, deleted: kind == "DELETED", pod: Pod(object) });
                    }
                }
            }
        }
    }
    Ok(())
}

impl Watch {
    /// What has happened to the pod of a name so far.
    pub fn of(&self, name: &str) -> Vec<Change> {
        self.changes.lock().iter().filter(|change| change.pod.name() == name).cloned().collect()
    }

    /// Waits until the pod of a name has been in a state, however briefly; gives the first such.
    #[track_caller]
    pub fn saw(&self, name: &str, what: &str, state: impl Fn(&Change) -> bool) -> Change {
        eventually(&format!("pod {name} was seen {what}"), || {
            let changes = self.of(name);
            let last =
                || changes.last().map_or("never seen".to_owned(), |last| last.pod["status"].to_string());
            changes.iter().find(|change| state(change)).cloned().ok_or_else(last)
        })
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}
