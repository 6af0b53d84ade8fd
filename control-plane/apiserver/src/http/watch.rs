//! The verb `watch`: the initial events, if requested, then every change until the client disconnects. Events are
//! encoded on demand, so nothing queues up for a slow client.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/handlers/watch.go`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE};
use axum::response::Response;
use bytes::Bytes;
use futures::Stream;
use rand::RngExt;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use super::ApiServer;
use super::encode::Encoder;
use super::negotiate::{JSON, Media, PROTOBUF};
use super::path::Parameters;
use super::response::error_response;
use crate::budget::{EVENTS, Flow, UNMETERED};
use crate::cache::{Change, IndexedWatcher};
use crate::engine::{ListQuery, ResourceVersionMatch, parse_version};
use crate::error::{Error, Result};
use crate::offload;
use crate::selector::Selector;
use crate::storage::Stored;

/// The interval between bookmarks, for clients that allow them.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
/// The default timeout of a watch. Jitter is added so that clients do not all reconnect at once.
const DEFAULT_SECONDS: u64 = 30 * 60;
/// The maximum `timeoutSeconds`.
const MAX_SECONDS: u64 = 24 * 60 * 60;
/// The annotation of the bookmark that ends the initial events.
const INITIAL_END: &str = "k8s.io/initial-events-end";

/// The options of a watch.
struct WatchOptions {
    selector: Selector,
    /// The revision to start after; `None` to start with the current objects.
    after: Option<i64>,
    /// `sendInitialEvents`: whether to send the current objects first. By default only a watch without a
    /// resourceVersion does.
    initial: Option<bool>,
    bookmarks: bool,
    timeout: Duration,
}

impl WatchOptions {
    fn read(encoder: &Encoder, parameters: &Parameters) -> Result<WatchOptions> {
        let selector = super::handlers::selector(&encoder.target, parameters)?;
        let initial = parameters.has("sendInitialEvents").then(|| parameters.is_on("sendInitialEvents"));
        let after = match parameters.get("resourceVersion") {
            "" => None,
            text => Some(parse_version(text)?).filter(|revision| *revision > 0),
        };
        let timeout = match u64::try_from(parameters.number("timeoutSeconds")?) {
            Ok(0) | Err(_) => DEFAULT_SECONDS + rand::rng().random_range(0..DEFAULT_SECONDS),
            Ok(seconds) => seconds.min(MAX_SECONDS),
        };
        Ok(WatchOptions {
            selector,
            after,
            initial,
            bookmarks: parameters.is_on("allowWatchBookmarks"),
            timeout: Duration::from_secs(timeout),
        })
    }
}

impl ApiServer {
    /// While `lost` is true, watches end and new ones are refused, so that no client takes a stale cache for a quiet
    /// cluster. Upstream: `terminateAllWatchers` of a cacher whose etcd has no leader.
    pub fn terminate_watches_while(&self, lost: watch::Receiver<bool>) {
        *self.datastore_lost.lock() = lost;
    }
}

/// Closes the connection after this response, so that the client's next one may reach another server.
fn go_away(mut response: Response) -> Response {
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

/// Serves a watch as a stream of events.
pub(super) async fn answer(
    server: &ApiServer,
    encoder: Encoder,
    parameters: &Parameters,
) -> Result<Response> {
    if encoder.answer.media == Media::Yaml {
        return Err(Error::not_acceptable(&format!("{JSON};stream=watch, {PROTOBUF};stream=watch")));
    }
    let wanted = WatchOptions::read(&encoder, parameters)?;
    let datastore_lost = server.datastore_lost.lock().clone();
    // After a 429 client-go resumes its watch; after one that ends at once and empty, it lists everything again.
    let refuse = |why: &str| go_away(error_response(&Error::too_many_requests(why), encoder.answer));
    if *server.stop.borrow() {
        return Ok(refuse("this server is shutting down"));
    }
    if *datastore_lost.borrow() {
        return Ok(refuse("the datastore is unavailable to this server"));
    }
    let resource = encoder.target.resource.clone();
    let cache = server.engine.caches.of(&resource)?;
    let mut waiting = VecDeque::new();
    let after = match (wanted.after, wanted.initial) {
        (Some(after), None | Some(false)) => after,
        (None, Some(false)) => server.engine.storage.revision().await?,
        (None, None) | (_, Some(true)) => {
            let version =
                wanted.after.map_or(ResourceVersionMatch::Newest, ResourceVersionMatch::NotOlderThan);
            let query = ListQuery { version, ..ListQuery::newest(wanted.selector.clone()) };
            let listed = server.engine.list(&resource, &query).await?;
            waiting.extend(listed.objects.into_iter().map(Frame::Added));
            if wanted.initial.is_some() && wanted.bookmarks {
                waiting.push_back(Frame::InitialEnd(listed.revision));
            }
            listed.revision
        }
    };
    // The initial list must not hold its share for as long as the watch lasts.
    drop(offload::take_held());
    let now = Instant::now();
    let content_type = encoder.answer.content_type(true);
    let watcher = IndexedWatcher::new(cache, after, wanted.selector.indexed_term(&resource));
    let watch = Watch {
        encoder,
        flow: offload::flow().unwrap_or_default(),
        selector: wanted.selector,
        watcher,
        waiting,
        last_sent: after,
        bookmark: wanted.bookmarks.then(|| now + BOOKMARK_INTERVAL),
        end: now + wanted.timeout,
        stop: server.stop.clone(),
        datastore_lost,
        first: true,
        ended: false,
    };
    let mut response = Response::new(Body::from_stream(watch.frames()));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    Ok(if *server.stop.borrow() { go_away(response) } else { response })
}

/// A pending event.
enum Frame {
    Added(Arc<Stored>),
    InitialEnd(i64),
    Changed(Arc<Change>),
}

/// A running watch.
struct Watch {
    encoder: Encoder,
    flow: Flow,
    selector: Selector,
    watcher: IndexedWatcher,
    waiting: VecDeque<Frame>,
    /// The last revision sent to the client.
    last_sent: i64,
    /// When the next bookmark is due.
    bookmark: Option<Instant>,
    end: Instant,
    stop: watch::Receiver<bool>,
    datastore_lost: watch::Receiver<bool>,
    /// Nothing was sent yet, so a Table must include its column definitions.
    first: bool,
    ended: bool,
}

impl Watch {
    fn frames(self) -> impl Stream<Item = Result<Bytes>> + Send {
        futures::stream::unfold(self, |mut watch| async move {
            let frame = watch.next().await?;
            watch.first = false;
            Some((Ok(frame), watch))
        })
    }

    /// The next frame; `None` when the watch is over.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if self.ended {
                return None;
            }
            while let Some(frame) = self.waiting.pop_front() {
                match self.write(&frame).await {
                    Ok(Some(text)) => return Some(text),
                    Ok(None) => {}
                    Err(error) => return self.fail(&error),
                }
            }
            let due = self.bookmark.unwrap_or(self.end).min(self.end);
            tokio::select! {
                biased;
                () = stopped(&mut self.stop) => return None,
                true = is_lost(&mut self.datastore_lost) => return None,
                batch = self.watcher.next() => match batch {
                    Ok(batch) => {
                        self.waiting.extend(batch.changes.into_iter().map(Frame::Changed));
                        // A watch whose objects never change needs bookmarks, or its resourceVersion would be
                        // compacted.
                        let overdue = self.bookmark.is_some_and(|due| due <= Instant::now());
                        if self.waiting.is_empty() && overdue && batch.revision > self.last_sent {
                            return self.mark(batch.revision);
                        }
                    }
                    Err(error) => return self.fail(&error),
                },
                () = tokio::time::sleep_until(due) => {
                    if self.end <= Instant::now() {
                        return None;
                    }
                    // If the revision has advanced, the watcher returns an empty batch.
                    self.watcher.request_progress();
                    tokio::select! {
                        biased;
                        batch = self.watcher.next() => match batch {
                            Ok(batch) => {
                                self.waiting.extend(batch.changes.into_iter().map(Frame::Changed));
                                if self.waiting.is_empty() {
                                    return self.mark(batch.revision);
                                }
                                self.bookmark = Some(Instant::now() + BOOKMARK_INTERVAL);
                            }
                            Err(error) => return self.fail(&error),
                        },
                        () = tokio::time::sleep(Duration::from_secs(1)) => {
                            self.bookmark = Some(Instant::now() + BOOKMARK_INTERVAL);
                        }
                    }
                }
            }
        }
    }

    fn mark(&mut self, revision: i64) -> Option<Bytes> {
        self.bookmark = Some(Instant::now() + BOOKMARK_INTERVAL);
        self.last_sent = revision;
        match self.encoder.event_of("BOOKMARK", &self.bookmark_at(revision, false), self.first) {
            Ok(text) => Some(text.into()),
            Err(error) => self.fail(&error),
        }
    }

    /// The object of a bookmark, which has only a resourceVersion.
    fn bookmark_at(&self, revision: i64, ends_initial: bool) -> Value {
        let resource = &self.encoder.target.resource;
        let mut metadata = json!({ "resourceVersion": revision.to_string() });
        if ends_initial {
            metadata["annotations"] = json!({ INITIAL_END: "true" });
        }
        json!({ "kind": resource.kind, "apiVersion": resource.api_version(), "metadata": metadata })
    }

    /// Encodes a frame; `None` if the selector filters it out.
    async fn write(&mut self, frame: &Frame) -> Result<Option<Bytes>> {
        let (kind, object, revision) = match frame {
            Frame::Added(object) => ("ADDED", object.clone(), object.revision),
            Frame::InitialEnd(revision) => {
                let bookmark = self.bookmark_at(*revision, true);
                return self
                    .encoder
                    .event_of("BOOKMARK", &bookmark, self.first)
                    .map(|text| Some(text.into()));
            }
            Frame::Changed(change) => {
                self.last_sent = change.revision;
                match seen(change, &self.selector) {
                    Some((kind, object)) => (kind, object, change.revision),
                    None => return Ok(None),
                }
            }
        };
        let (size, first) = (object.json().len(), self.first);
        let is_shared = matches!(frame, Frame::Changed(_)) && self.encoder.is_whole_protobuf();
        let shared = is_shared.then(|| object.clone());
        let encode = move |encoder: &Encoder| match object.revision == revision {
            true => encoder.event(kind, &object, first),
            false => encoder.event(kind, &object.at(revision)?, first),
        };
        if size <= UNMETERED {
            return Ok(Some(match shared {
                Some(object) => {
                    self.watcher.cache().protobuf_event(revision, kind, &object, || encode(&self.encoder))?
                }
                None => encode(&self.encoder)?.into(),
            }));
        }
        let (share, encoder) = (EVENTS.acquire(self.flow, size).await?, self.encoder.clone());
        let text = offload::compute(move || encode(&encoder)).await??;
        Ok(Some(Arc::new(share).attach(text.into())))
    }

    /// The final ERROR event.
    fn fail(&mut self, error: &Error) -> Option<Bytes> {
        self.ended = true;
        // The client resumes under the new CRD.
        if self.encoder.target.resource.is_replaced() {
            return None;
        }
        self.encoder.event_of("ERROR", &error.status(), self.first).ok().map(Bytes::from)
    }
}

/// Waits for shutdown.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Waits for the loss of the datastore; false if nothing monitors it.
async fn is_lost(lost: &mut watch::Receiver<bool>) -> bool {
    lost.wait_for(|lost| *lost).await.is_ok()
}

/// The event for a change under a selector. An object that stops matching is reported as DELETED, in its previous
/// state.
fn seen(change: &Change, selector: &Selector) -> Option<(&'static str, Arc<Stored>)> {
    let selected = |object: &Option<Arc<Stored>>| object.clone().filter(|object| selector.matches(object));
    match (selected(&change.before), selected(&change.after)) {
        (None, None) => None,
        (None, Some(after)) => Some(("ADDED", after)),
        (Some(_), Some(after)) => Some(("MODIFIED", after)),
        (Some(before), None) => Some(("DELETED", before)),
    }
}
