//! A watch on its own stream, so that a slow consumer blocks no other. After a disconnect it
//! resumes on a new stream.

use std::ops::ControlFlow;
use std::time::Duration;

use futures::stream;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::etcdserverpb::watch_create_request::FilterType;
use skiff_store::pb::etcdserverpb::watch_request::RequestUnion;
use skiff_store::pb::mvccpb::Event;
use skiff_store::watch::{Feed, WatchItem, WatchSpec};
use skiff_store::{ApiError, Error, NodeError};
use skiff_store_client::services::watch_client::WatchClient;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Status, Streaming};

use crate::answer;
use crate::client::{Ask, Client, MAX_MESSAGE};
use crate::error::{error_of, known};

/// Timeout for creating a watch.
const BEGIN: Duration = Duration::from_secs(5);
/// Retry backoff: initial and maximum.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// Interval between progress requests.
const ASK_PAUSE: Duration = Duration::from_millis(50);
/// Maximum consecutive auth failures of a watch.
const MAX_LOGINS: u32 = 3;

const ASK: Ask = Ask { own: true, repeatable: true, leader: true };

/// Watch state that outlives each stream.
pub(crate) struct Watch {
    client: Client,
    spec: WatchSpec,
    /// The first revision whose events have not been delivered; 0 if the watch started before any
    /// etcd revision was known.
    next: i64,
    /// Events of a possibly incomplete revision.
    begun: Vec<Event>,
    /// Whether the stream has confirmed the watch. etcd holds events back until then, but responds
    /// to a progress request at once, with a revision ahead of the pending events.
    created: bool,
    logins: u32,
}

/// A response stream and its request sender.
struct Stream {
    requests: mpsc::Sender<pb::WatchRequest>,
    answers: Streaming<pb::WatchResponse>,
}

impl Watch {
    pub(crate) fn new(client: Client, spec: WatchSpec) -> Self {
        let next = match (spec.start_revision, client.known.revision()) {
            (start, _) if start > 0 => start,
            (_, 0) => 0,
            (_, seen) => seen + 1,
        };
        Watch { client, spec, next, begun: Vec::new(), created: false, logins: 0 }
    }

    /// Delivers events until the watch ends.
    pub(crate) async fn run(mut self, feed: &Feed) {
        // etcd rejects a watch on an empty range, which can have no events.
        let end = &self.spec.range_end;
        while !end.is_empty() && end[..] != [0] && *end <= self.spec.key {
            feed.progress(self.client.known.revision());
            feed.asked().await;
        }
        let mut pause = FIRST_PAUSE;
        loop {
            let before = self.next;
            match self.follow(feed).await {
                ControlFlow::Break(last) => return feed.push(last).await,
                ControlFlow::Continue(reason) => {
                    tracing::debug!(%reason, next = self.next, "watch failed; restarting it");
                }
            }
            if self.next > before {
                pause = FIRST_PAUSE;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Consumes one stream; returns why it ended, or the final item if a retry would not help.
    async fn follow(&mut self, feed: &Feed) -> ControlFlow<WatchItem, Error> {
        self.begun.clear();
        self.created = false;
        if self.next == 0 {
            if let Err(error) = answer::meet(&self.client).await {
                return ControlFlow::Continue(error);
            }
            // Writes since then are newer than the first known revision.
            let first = self.client.known.first_revision();
            self.next = if first > 0 { first + 1 } else { 0 };
        }
        let mut stream = match self.open().await {
            Ok(stream) => stream,
            Err(status) => return self.refused(error_of(&status)).await,
        };
        let mut next_ask = Instant::now();
        let mut deadline = Some(Instant::now() + BEGIN);
        loop {
            let asked = async {
                sleep_until(next_ask).await;
                feed.asked().await;
            };
            let created = self.created;
            let answer = tokio::select! {
                answer = stream.answers.message() => answer,
                () = asked, if created => {
                    next_ask = Instant::now() + ASK_PAUSE;
                    self.ask_for_progress(&stream);
                    continue;
                }
                () = sleep_until(deadline.unwrap_or(next_ask)), if deadline.is_some() => {
                    return ControlFlow::Continue(NodeError::Timeout.into());
                }
            };
            match answer {
                Ok(Some(answer)) if answer.canceled => return self.canceled(&answer).await,
                Ok(Some(answer)) => {
                    deadline = None;
                    self.logins = 0;
                    self.take(answer, feed).await;
                }
                Ok(None) => return ControlFlow::Continue(NodeError::TimeoutConnectionLost.into()),
                Err(status) => return self.refused(error_of(&status)).await,
            }
        }
    }

    async fn open(&self) -> Result<Stream, Status> {
        let filters = [(self.spec.no_put, FilterType::Noput), (self.spec.no_delete, FilterType::Nodelete)];
        let filters = filters.into_iter().filter(|(wanted, _)| *wanted).map(|(_, filter)| filter as i32);
        let create = pb::WatchCreateRequest {
            key: self.spec.key.clone(),
            range_end: self.spec.range_end.clone(),
            start_revision: self.next,
            progress_notify: true,
            prev_kv: self.spec.prev_kv,
            fragment: true,
            filters: filters.collect(),
            ..Default::default()
        };
        let (requests, outgoing) = mpsc::channel(4);
        // The channel has room and a receiver.
        let _ = requests.try_send(request(RequestUnion::CreateRequest(create)));
        let outgoing = stream::unfold(outgoing, async |mut outgoing| {
            outgoing.recv().await.map(|request| (request, outgoing))
        });
        let service = self.client.streams(ASK);
        let mut client = WatchClient::new(service).max_decoding_message_size(MAX_MESSAGE);
        let answers = timeout_at(Instant::now() + BEGIN, client.watch(Box::pin(outgoing))).await;
        let answers = answers.map_err(|_| Status::deadline_exceeded("no response to a watch request"))??;
        Ok(Stream { requests, answers: answers.into_inner() })
    }

    fn ask_for_progress(&self, stream: &Stream) {
        if self.client.known.tells_progress() {
            // If requests are queued, another is redundant.
            let _ = stream.requests.try_send(request(RequestUnion::ProgressRequest(Default::default())));
        }
    }

    /// Delivers a response's complete revisions.
    async fn take(&mut self, answer: pb::WatchResponse, feed: &Feed) {
        let revision = answer.header.map_or(0, |header| header.revision);
        if let Some(header) = &answer.header {
            self.client.known.header(header);
        }
        if answer.created {
            self.created = true;
            // The watch starts after the response's revision.
            self.next = if self.next == 0 { revision + 1 } else { self.next };
            if self.next > revision {
                feed.progress(revision);
            }
        } else if !self.created {
            return;
        } else if answer.events.is_empty() && !answer.fragment && self.begun.is_empty() {
            feed.progress(revision);
            self.next = self.next.max(revision + 1);
        }
        let next = self.next;
        self.begun.extend(answer.events.into_iter().filter(|event| revision_of(event) >= next));
        let Some(last) = self.begun.last().map(revision_of) else { return };
        let whole = match answer.fragment {
            // More events of the last revision may follow.
            true => self.begun.partition_point(|event| revision_of(event) < last),
            false => self.begun.len(),
        };
        let rest = self.begun.split_off(whole);
        let events = std::mem::replace(&mut self.begun, rest);
        if let Some(revision) = events.last().map(revision_of) {
            feed.push(WatchItem::Events { revision, events }).await;
            self.next = revision + 1;
        }
    }

    /// etcd cancelled the watch.
    async fn canceled(&mut self, answer: &pb::WatchResponse) -> ControlFlow<WatchItem, Error> {
        if answer.compact_revision > 0 {
            self.client.known.compacted(answer.compact_revision);
            return ControlFlow::Break(WatchItem::Compacted { compact_revision: answer.compact_revision });
        }
        // Some versions put the code before the text.
        let reason = answer.cancel_reason.rsplit(" desc = ").next().unwrap_or_default();
        let error =
            known(reason).unwrap_or_else(|| Error::Other(format!("etcd canceled the watch: {reason}")));
        self.refused(error).await
    }

    /// Decides whether to retry on a new stream.
    async fn refused(&mut self, error: Error) -> ControlFlow<WatchItem, Error> {
        match error {
            // Some versions report every auth failure as one of these.
            Error::Api(
                ApiError::InvalidAuthToken
                | ApiError::AuthOldRevision
                | ApiError::UserEmpty
                | ApiError::PermissionDenied,
            ) if self.logins < MAX_LOGINS => {
                let login = self.client.log_in(self.client.token(ASK), Instant::now() + BEGIN).await;
                // An unreachable etcd is not an auth failure.
                self.logins += u32::from(!matches!(login, Err(Error::Node(_))));
                ControlFlow::Continue(login.err().unwrap_or(error))
            }
            Error::Node(_) | Error::Unavailable(_) => ControlFlow::Continue(error),
            error => ControlFlow::Break(WatchItem::Closed(error)),
        }
    }
}

fn request(union: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(union) }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use skiff_kine_api::ApiConfig;
    use skiff_store::Write;
    use skiff_store::clock::SystemClock;
    use skiff_store::engine::mem::MemEngine;
    use skiff_store::local::{LocalConfig, LocalStore};
    use skiff_store::pb::mvccpb::KeyValue;

    use super::*;
    use crate::options::Options;

    async fn put(client: &Client, key: &'static str) {
        let request = pb::PutRequest { key: key.into(), ..Default::default() };
        answer::write(client, true, Write::Put(request)).await.expect("it is written");
    }

    /// An API over an empty store, and a guard that stops it on drop.
    fn client() -> (Client, tokio::sync::watch::Sender<bool>) {
        let clock = Arc::new(SystemClock::default());
        let store = LocalStore::open(Arc::new(MemEngine::new()), LocalConfig::default(), clock);
        let store = store.expect("a store");
        let (stop, stopping) = tokio::sync::watch::channel(false);
        let etcd = skiff_kine_api::router(store.clone(), store, ApiConfig::default(), stopping);
        (Client::new(etcd.clone(), etcd, Arc::new(Options::default())), stop)
    }

    /// etcd may do so when it is asked for progress right after a watch is created.
    #[tokio::test]
    async fn progress_that_overtakes_the_creation_hides_no_events() {
        let spec = WatchSpec { key: "a".into(), start_revision: 4, ..Default::default() };
        let mut watch = Watch::new(client().0, spec);
        let (feed, mut watcher) = Feed::new(1 << 20);
        let answer = |revision| pb::WatchResponse {
            header: Some(pb::ResponseHeader { revision, ..Default::default() }),
            ..Default::default()
        };
        let kv = KeyValue { key: "a".into(), mod_revision: 4, ..Default::default() };
        let event = Event { kv: Some(kv), ..Default::default() };
        watch.take(answer(4), &feed).await;
        watch.take(pb::WatchResponse { created: true, ..answer(3) }, &feed).await;
        watch.take(pb::WatchResponse { events: vec![event], ..answer(4) }, &feed).await;
        watch.take(answer(5), &feed).await;
        let item = watcher.next().await;
        assert!(matches!(item, Some(WatchItem::Events { revision: 4, .. })), "{item:?}");
        assert_eq!(watch.next, 6);
    }

    #[tokio::test]
    async fn a_watch_that_is_slower_than_the_first_write_misses_nothing() {
        let (client, _stop) = client();
        let all = WatchSpec { key: vec![0].into(), range_end: vec![0].into(), ..Default::default() };
        let watch = Watch::new(client.clone(), all);
        put(&client, "first").await;
        let (feed, mut watcher) = Feed::new(1 << 20);
        // Other events always arrive, so a missing one is detected.
        let others = async {
            loop {
                put(&client, "other").await;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let item = tokio::select! {
            item = watcher.next() => item,
            () = watch.run(&feed) => panic!("it ended"),
            () = others => unreachable!(),
        };
        let Some(WatchItem::Events { events, .. }) = item else { panic!("{item:?}") };
        assert_eq!(events[0].kv.as_ref().map(|kv| &kv.key[..]), Some(&b"first"[..]));
    }
}
