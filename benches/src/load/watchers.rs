//! Who hears of the writes, and how late.

use std::sync::Arc;
use std::time::{Duration, Instant};

use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::mvccpb::event::EventType;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::Operation;
use super::audience::Audience;
use super::record::Recorder;
use super::worker::Setting;
use crate::client::{Access, Failure, Link, Method, Stream};

/// How long a watch may take to begin.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Watches that have begun, and nobody listens to yet.
pub(super) struct Opened(Vec<Stream>);

impl Opened {
    /// Begins the watches of a plan, spread over streams: one for each connection, as clients
    /// of etcd have it.
    pub(super) async fn open(setting: &Setting, access: &Arc<Access>) -> Result<Self, Failure> {
        let count = setting.plan.watchers;
        let streams = setting.plan.connections.min(count);
        let access = match &setting.plan.watched_at[..] {
            [] => access.clone(),
            others => Arc::new(Access { addresses: others.to_vec(), ..Access::clone(access) }),
        };
        let mut opened = Vec::with_capacity(streams);
        for number in 0..streams {
            let link = Link::open(&access, number).await?;
            let own = count / streams + usize::from(number < count % streams);
            opened.push(begin(setting, &link, own).await?);
        }
        Ok(Opened(opened))
    }

    /// Listens; latencies are noted by recorders made like this one.
    pub(super) fn listen(
        self,
        setting: &Arc<Setting>,
        audience: &Arc<Audience>,
        recorder: &Recorder,
    ) -> Watchers {
        let (enough, stop) = watch::channel(false);
        let mut tasks = JoinSet::new();
        for stream in self.0 {
            let (setting, audience, recorder) = (setting.clone(), audience.clone(), recorder.clone());
            let listener = Listener { setting, stream, audience, recorder };
            tasks.spawn(listener.listen(stop.clone()));
        }
        Watchers { tasks, enough }
    }
}

/// Those who hear of the writes.
pub(super) struct Watchers {
    tasks: JoinSet<Recorder>,
    enough: watch::Sender<bool>,
}

impl Watchers {
    /// Ends the watches; answers what was noted.
    pub(super) async fn finish(mut self) -> Vec<Recorder> {
        self.enough.send_replace(true);
        let mut recorders = Vec::new();
        while let Some(ended) = self.tasks.join_next().await {
            recorders.extend(ended.ok());
        }
        recorders
    }
}

/// Begins so many watches in one stream, and waits until all of them are there.
async fn begin(setting: &Setting, link: &Arc<Link>, count: usize) -> Result<Stream, Failure> {
    let (key, range_end) = setting.keys.all();
    let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
    let request = pb::watch_request::RequestUnion::CreateRequest(create);
    let request = pb::WatchRequest { request_union: Some(request) };
    let mut stream = link.client().await.stream(Method::Watch, &request).await?;
    for _ in 1..count {
        stream.send(&request)?;
    }
    for _ in 0..count {
        let answer = stream.next_within::<pb::WatchResponse>(RESPONSE_TIMEOUT).await?;
        if !answer.is_some_and(|answer| answer.created && !answer.canceled) {
            return Err(Failure::Odd("the server did not create the watch"));
        }
    }
    Ok(stream)
}

/// Hears what comes on one stream.
struct Listener {
    setting: Arc<Setting>,
    stream: Stream,
    audience: Arc<Audience>,
    recorder: Recorder,
}

impl Listener {
    async fn listen(mut self, mut stop: watch::Receiver<bool>) -> Recorder {
        loop {
            let answer = tokio::select! {
                biased;
                answer = self.stream.next::<pb::WatchResponse>() => answer,
                _ = stop.changed() => return self.recorder,
            };
            let now = Instant::now();
            let problem = match answer {
                Ok(Some(answer)) if !answer.canceled => {
                    self.note(&answer, now);
                    continue;
                }
                Ok(_) => Failure::Odd("the server closed a watch"),
                Err(failure) => failure,
            };
            self.recorder.record(Operation::Event, now, now, Err(problem));
            return self.recorder;
        }
    }

    fn note(&mut self, answer: &pb::WatchResponse, now: Instant) {
        for event in &answer.events {
            // A deletion has no value that would say when it was due.
            let kv = event.kv.as_ref().filter(|_| event.r#type == EventType::Put as i32);
            if let Some(due) = kv.and_then(|kv| self.setting.values.due(&kv.value)) {
                self.recorder.record(Operation::Event, due, now, Ok(1));
            }
        }
        self.audience.heard(answer.events.len());
    }
}
