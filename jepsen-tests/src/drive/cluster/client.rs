//! A Kubernetes client that retries no request, and shares no code with the product's.

use std::time::Duration;

use jepsen_tests::cluster::history::EventType;
use reqwest::{Certificate, Identity, Method};
use serde_json::Value;
use skiff_test_support::Fault;
use skiff_testbed::text;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("status {0}: {1}")]
    Status(u16, String),
    #[error("{0:?}")]
    Transport(#[from] reqwest::Error),
    #[error("invalid response: {0}")]
    Json(#[from] serde_json::Error),
    #[error("the watch is idle")]
    Idle(#[from] tokio::time::error::Elapsed),
}

/// The administrator's, in PEM.
pub(crate) struct Credentials {
    pub(crate) ca: String,
    pub(crate) certificate_and_key: String,
}

/// What a reflector reports.
pub(super) enum Seen {
    /// A list is about to be requested.
    Listing,
    List(Value),
    Event(EventType, Value),
    Bookmark(u64),
}

/// Its connections are in the network namespace of the thread that polls it.
#[derive(Clone)]
pub(crate) struct Client {
    http: reqwest::Client,
    url: watch::Sender<String>,
}

impl Client {
    pub(crate) fn new(url: String, credentials: &Credentials) -> Result<Client, Fault> {
        // Fails only where one is installed already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let http = reqwest::Client::builder()
            .no_proxy()
            // A request that hangs holds up no other, and its connection ends with it.
            .http1_only()
            .pool_max_idle_per_host(2)
            .tls_certs_only(Certificate::from_pem_bundle(credentials.ca.as_bytes())?)
            .identity(Identity::from_pem(credentials.certificate_and_key.as_bytes())?);
        Ok(Client { http: http.build()?, url: watch::Sender::new(url) })
    }

    /// Moves it, its clones and their watches to another server.
    pub(super) fn retarget(&self, url: String) {
        self.url.send_replace(url);
    }

    fn request(&self, method: Method, path: &str) -> reqwest::RequestBuilder {
        self.http.request(method, format!("{}{path}", *self.url.borrow()))
    }

    pub(super) async fn get_text(&self, path: &str) -> Result<String, Error> {
        Ok(execute(self.request(Method::GET, path).timeout(REQUEST_TIMEOUT)).await?.text().await?)
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value, Error> {
        Ok(serde_json::from_str(&self.get_text(path).await?)?)
    }

    pub(crate) async fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value, Error> {
        let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = self.request(method, path).timeout(REQUEST_TIMEOUT).header("content-type", kind);
        Ok(serde_json::from_slice(&execute(request.body(body.to_string())).await?.bytes().await?)?)
    }

    /// Lists and watches for ever, as client-go's reflector: it resumes from the last resourceVersion, and lists
    /// again only when that has expired. A connection is given up after `idle` without data.
    pub(super) async fn reflect(self, path: &str, idle: Duration, mut report: impl FnMut(Seen)) {
        let (mut from, mut url) = (None, self.url.subscribe());
        loop {
            let ended = tokio::select! {
                ended = self.list_and_watch(path, &mut from, idle, &mut report) => ended,
                _ = url.changed() => continue,
            };
            if matches!(ended, Err(Error::Status(410, _))) {
                from = None;
            }
            sleep(RECONNECT_DELAY).await;
        }
    }

    async fn list_and_watch(
        &self,
        path: &str,
        from: &mut Option<u64>,
        idle: Duration,
        report: &mut impl FnMut(Seen),
    ) -> Result<(), Error> {
        if from.is_none() {
            report(Seen::Listing);
            let list = self.get(path).await?;
            *from = revision(&list);
            report(Seen::List(list));
        }
        let path =
            format!("{path}?watch=true&allowWatchBookmarks=true&resourceVersion={}", from.unwrap_or(0));
        let mut response =
            timeout(idle.min(REQUEST_TIMEOUT), execute(self.request(Method::GET, &path))).await??;
        let mut pending = Vec::new();
        while let Some(chunk) = timeout(idle, response.chunk()).await?? {
            pending.extend_from_slice(&chunk);
            while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                let mut event: Value = serde_json::from_slice(pending.drain(..=end).as_slice())?;
                let (kind, object) = (event["type"].take(), event["object"].take());
                if kind == "ERROR" {
                    return Err(Error::Status(
                        serde_json::from_value(object["code"].clone())?,
                        object.to_string(),
                    ));
                }
                *from = revision(&object);
                report(match kind == "BOOKMARK" {
                    true => Seen::Bookmark(from.unwrap_or(0)),
                    false => Seen::Event(serde_json::from_value(kind)?, object),
                });
            }
        }
        Ok(())
    }
}

async fn execute(request: reqwest::RequestBuilder) -> Result<reqwest::Response, Error> {
    let response = request.send().await?;
    match response.status() {
        status if status.is_success() => Ok(response),
        status => Err(Error::Status(status.as_u16(), response.text().await?)),
    }
}

/// The resourceVersion of an object or a list.
pub(super) fn revision(object: &Value) -> Option<u64> {
    text(&object["metadata"]["resourceVersion"]).parse().ok()
}

pub(crate) fn name_of(object: &Value) -> String {
    text(&object["metadata"]["name"]).to_owned()
}

/// Starts a task at every interval, whether or not the earlier ones have ended, so that no timeout hides the end
/// of an outage. [`REQUEST_TIMEOUT`] bounds their number.
pub(super) async fn every<F>(interval: Duration, mut task: impl FnMut() -> F)
where
    F: Future<Output: Send> + Send + 'static,
{
    loop {
        tokio::spawn(task());
        sleep(interval).await;
    }
}
