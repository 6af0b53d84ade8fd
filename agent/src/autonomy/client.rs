//! The client that records what a server returns, and replays it while none is reachable.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use skiff_kube::api::authentication::v1::TokenRequest;
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::checkpoint::RESOURCE_VERSION;
use skiff_kube::core::Pod;
use skiff_kube::{ByteStream, Client, Error, Method, Object, Request};
use tokio::sync::watch;

use super::endpoints::{self, LocalPods};
use super::key::{Key, Verb};
use super::object::versioned;
use super::{Autonomy, Link, pods};

/// The lifetime that a saved token is said to have, so that the kubelet soon asks for another.
const TOKEN_SECONDS: i64 = 25;

pub(super) struct RecordingClient {
    pub(super) autonomy: Arc<Autonomy>,
    pub(super) inner: Arc<dyn Client>,
    /// Has seen the state that EndpointSlices were last listed with.
    pub(super) local_pods: Mutex<watch::Receiver<LocalPods>>,
}

/// Makes an informer list again.
fn relist() -> Error {
    Error::Status {
        code: 410,
        reason: "Expired".to_owned(),
        message: "the node's checkpoint needs a new list".to_owned(),
    }
}

impl RecordingClient {
    fn replay(&self, key: &Key) -> Option<Result<Bytes, Error>> {
        let cache = self.autonomy.cache.lock();
        let mut objects = cache.objects(key)?.values().map(|json| json.get().as_bytes());
        let items: Option<Vec<String>> = match key.verb {
            Verb::Get => {
                let Some(json) = objects.next() else {
                    return Some(Err(Error::not_found(format!(
                        "{} {:?} not found",
                        key.target.resource, key.target.name
                    ))));
                };
                return Some(Ok(versioned(json)?.into()));
            }
            Verb::Token(_) => {
                let mut token = TokenRequest::decode(objects.next()?).ok()?;
                token.status.as_mut()?.expiration_timestamp =
                    Some(skiff_kube::time(skiff_kube::now_seconds() + TOKEN_SECONDS));
                return Some(Ok(token.encode().into()));
            }
            Verb::List(_) if key.target.is::<EndpointSlice>() => {
                let slices = endpoints::slices(&cache, key, &self.local_pods.lock().borrow_and_update());
                slices.iter().map(|slice| versioned(&slice.encode())).collect()
            }
            Verb::List(_) if *key == cache.own_pods && !cache.is_live(key) => {
                let restore = |mut pod: Pod| {
                    pods::restore(&cache, &mut pod);
                    versioned(&pod.encode())
                };
                cache.decoded(key).map(restore).collect()
            }
            Verb::List(_) => objects.map(versioned).collect(),
        };
        let items = items?.join(",");
        Some(Ok(
            format!(r#"{{"metadata":{{"resourceVersion":"{RESOURCE_VERSION}"}},"items":[{items}]}}"#).into()
        ))
    }

    /// A watch without events, which fails as soon as its list is out of date.
    fn watch_checkpoint(&self, key: &Key) -> ByteStream {
        let (mut link, mut pods) = (self.autonomy.link.subscribe(), self.local_pods.lock().clone());
        let follows_pods = key.target.is::<EndpointSlice>();
        let outdated = async move {
            tokio::select! {
                _ = link.wait_for(|link| *link != Link::Offline) => {}
                _ = pods.changed(), if follows_pods => {}
            }
            Err(relist())
        };
        stream::once(outdated).boxed()
    }
}

#[async_trait]
impl Client for RecordingClient {
    async fn send(&self, request: Request) -> Result<Bytes, Error> {
        let (key, is_read) = (Key::of_request(&request), request.method != Method::PATCH);
        let replayed = async {
            let key = key.as_ref().filter(|_| is_read)?;
            self.autonomy.wait_for(Link::Offline).await;
            self.replay(key)
        };
        let response = tokio::select! {
            biased;
            Some(response) = replayed => return response,
            response = self.inner.send(request) => response.inspect_err(|error| self.autonomy.observe(error)),
        };
        if let Some(key) = &key {
            let mut cache = self.autonomy.cache.lock();
            let is_obsolete = match &response {
                Ok(body) => cache.record(key, body).is_err(),
                Err(error) => matches!(error.code(), Some(401 | 403 | 404)),
            };
            if is_obsolete {
                cache.remove(key);
            }
        }
        response
    }

    async fn watch(&self, path: String) -> Result<ByteStream, Error> {
        let Some(key) = Key::of_path(&path) else { return self.inner.watch(path).await };
        let version =
            path.split('&').find_map(|part| part.strip_prefix("resourceVersion=")).unwrap_or_default();
        if version == RESOURCE_VERSION {
            return Ok(self.watch_checkpoint(&key));
        }
        // It may fit by now.
        if self.autonomy.cache.lock().evicted().any(|evicted| *evicted == key) {
            return Err(relist());
        }
        let mut cursor = self.autonomy.cache.lock().watch(key, version.parse().unwrap_or(0));
        let (autonomy, mut line) = (self.autonomy.clone(), Vec::new());
        // The informer ends a watch whose line grows too long.
        let record = move |piece: &Result<Bytes, Error>| {
            for part in piece.iter().flat_map(|piece| piece.split_inclusive(|byte| *byte == b'\n')) {
                line.extend_from_slice(part);
                if part.ends_with(b"\n") {
                    autonomy.cache.lock().record_event(&mut cursor, &std::mem::take(&mut line));
                }
            }
        };
        Ok(self.inner.watch(path).await?.inspect(record).boxed())
    }
}
