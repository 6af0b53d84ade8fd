//! Serves requests on a server, which has the datastore, the snapshots and their keys.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use skiff_apiserver::ApiServer;
use skiff_backup::Moment;
use skiff_control_plane::snapshots::SnapshotManager;
use skiff_control_plane::supervisor::Supervisor;
use skiff_control_plane::token::SharedSecrets;
use skiff_store::Store;
use tokio::sync::{Semaphore, mpsc};

use crate::cluster::Cluster;
use crate::decode::Credentials;
use crate::error::{Error, Result};
use crate::reader::Reader;
use crate::task::Task;
use crate::timeline::now;
use crate::{Line, Request};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Over two hours of a revision that changes every second.
const MAX_SAMPLES: usize = 8192;
const MAX_REQUESTS: usize = 4;
const MAX_BUFFERED_LINES: usize = 8;
/// How long a client may leave a line unread.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a read begins while its sources are being compacted.
const MAX_ATTEMPTS: u32 = 3;

/// A server's side of `skiff history`.
pub struct History {
    store: Arc<dyn Store>,
    snapshots: Arc<SnapshotManager>,
    secrets: Arc<SharedSecrets>,
    api: Weak<ApiServer>,
    scratch: PathBuf,
    samples: Mutex<VecDeque<Moment>>,
    requests: Semaphore,
}

impl History {
    /// Serves the supervisor's history route for as long as the result is kept.
    #[must_use]
    pub fn install(
        supervisor: &Supervisor,
        store: Arc<dyn Store>,
        snapshots: Arc<SnapshotManager>,
        api: Option<&Arc<ApiServer>>,
    ) -> Arc<History> {
        let history = Arc::new(History {
            store,
            snapshots,
            secrets: supervisor.secrets.clone(),
            api: api.map(Arc::downgrade).unwrap_or_default(),
            scratch: supervisor.layout.server().to_owned(),
            samples: Mutex::default(),
            requests: Semaphore::new(MAX_REQUESTS),
        });
        let weak = Arc::downgrade(&history);
        let _ = supervisor.history.set(Box::new(move |body: Bytes| {
            let (lines, receiver) = mpsc::channel(MAX_BUFFERED_LINES);
            if let Some(history) = weak.upgrade() {
                tokio::spawn(history.serve(body, lines));
            }
            receiver
        }));
        history
    }

    /// Samples the revision in memory, to map revisions to times, until the server stops.
    pub async fn run(self: Arc<Self>, mut stop: tokio::sync::watch::Receiver<bool>) {
        self.sample();
        while tokio::time::timeout(SAMPLE_INTERVAL, stop.wait_for(|stopped| *stopped)).await.is_err() {
            self.sample();
        }
    }

    fn sample(&self) {
        let revision = self.store.vitals().revision;
        let mut samples = self.samples.lock();
        if samples.back().is_none_or(|last| last.revision < revision) {
            if samples.len() == MAX_SAMPLES {
                samples.pop_front();
            }
            samples.push_back(Moment { revision, at: now() });
        }
    }

    async fn serve(self: Arc<Self>, body: Bytes, lines: mpsc::Sender<Vec<u8>>) {
        let last = tokio::select! {
            last = self.read(&body, lines.clone()) => last,
            () = lines.closed() => return,
        };
        let last = last.unwrap_or_else(|error| Line::Failed(error.to_string()));
        // A failed send means that the client is gone.
        let _ = lines.send_timeout(encode(&last), SEND_TIMEOUT).await;
    }

    /// Sends all lines of a response but the last, which it returns.
    async fn read(&self, body: &[u8], lines: mpsc::Sender<Vec<u8>>) -> Result<Line> {
        let request: Request = serde_json::from_slice(body)
            .map_err(|error| Error::Invalid(format!("failed to read the request: {error}")))?;
        let _permit = self.requests.try_acquire().map_err(|_| Error::Busy)?;
        match &request {
            Request::Changes(query) => tracing::info!(?query, "listing the history on request"),
            Request::State(selectors, point) => {
                tracing::info!(selector = ?selectors.first(), ?point, "reading past objects on request");
            }
        }
        let (repository, bucket_error) = self.snapshots.repository().await;
        let credentials = Credentials {
            api: self.api.clone(),
            config: Arc::default(),
            seal: Some(self.secrets.key()),
            password: Some(self.secrets.current().server.clone()),
        };
        let samples = Vec::from(self.samples.lock().clone());
        let (store, scratch, progress) = (self.store.clone(), self.scratch.clone(), lines.clone());
        let on_progress = move |what: &str, percent: u64| {
            // The next line supersedes one that is dropped.
            let _ = progress.try_send(encode(&Line::Progress(what.to_owned(), percent)));
        };
        let work = move |task: &Task| -> Result<Line> {
            let mut send = |line: Line| -> Result<()> {
                task.wait(lines.send_timeout(encode(&line), SEND_TIMEOUT))?.map_err(|_| Error::Canceled)
            };
            for _ in 0..MAX_ATTEMPTS {
                let reader = Reader::new(task, &repository, credentials.clone(), &scratch);
                let mut cluster = Cluster::open(reader, store.clone(), samples.clone())?;
                cluster.bucket_error.clone_from(&bucket_error);
                match respond(&mut cluster, &request, &mut send) {
                    Ok(last) => return Ok(last),
                    Err(Error::Superseded) => {}
                    Err(error) => {
                        cluster.problems.push(error.to_string());
                        return Ok(Line::Failed(cluster.problems.join("; ")));
                    }
                }
            }
            Err(Error::Superseded)
        };
        Task::run(Box::new(on_progress), work).await
    }
}

/// Sends nothing before all sources have been read, so that it can be repeated if one is superseded.
pub(crate) fn respond(
    cluster: &mut Cluster<'_>,
    request: &Request,
    send: &mut dyn FnMut(Line) -> Result<()>,
) -> Result<Line> {
    match request {
        Request::Changes(query) => {
            let mut listing = cluster.changes(query)?;
            listing.changes.drain(..).map(Line::Change).try_for_each(send)?;
            Ok(Line::Listing(listing))
        }
        Request::State(selectors, point) => {
            let (state, versions) = cluster.state(selectors, point)?;
            for (key, version) in versions {
                send(Line::Object(cluster.reader.object(&key, version)?))?;
            }
            Ok(Line::State(state))
        }
    }
}

fn encode(line: &Line) -> Vec<u8> {
    // All keys are strings: cannot fail.
    serde_json::to_vec(line).unwrap_or_default()
}
