//! Measures any Kubernetes cluster, with as many fake nodes and pods as wanted.
//!
//! The nodes send heartbeats and may hold watches, but nothing runs their pods: the control plane is measured. Only pod start
//! uses real nodes. Upstream: kubemark and clusterloader2.
//!
//! * `run`: the order of the steps, which are `start`, `nodes`, `requests`, `watch` and `scheduling`; then `cleanup`.
//! * `objects`: what they create, and what keeps it apart from the cluster's own workloads.
//! * `api`: the client.

mod api;
mod cleanup;
mod error;
mod node_watches;
mod nodes;
mod objects;
mod requests;
mod results;
mod run;
mod scheduling;
mod start;
mod watch;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Once;
use std::time::{Duration, Instant};

use http::{HeaderValue, Method};
use tokio::task::JoinSet;

use self::api::Api;
pub use self::error::Error;
use self::objects::{NAMESPACES, Object, Scope};
pub use self::results::{Cluster, Figure, Results};
use self::run::Run;
use crate::client::Access;

/// How large the cluster is to be.
#[derive(Debug, Clone)]
pub struct Size {
    /// Fake nodes.
    pub nodes: usize,
    /// Pods that have a node.
    pub pods: usize,
    /// Pods that the scheduler has to find one for.
    pub pending: usize,
    /// Watches on all pods.
    pub watchers: usize,
    /// Concurrent clients.
    pub clients: usize,
    /// The server's process, if it is on this machine: its memory is reported too.
    pub pid: Option<u32>,
}

/// What a run does.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Options {
    /// Nodes, pods and clients.
    pub size: Size,
    /// Replicas of a Deployment; 0 for no Deployment.
    pub replicas: usize,
    /// The image of the pods that start on real nodes; without it none does.
    pub image: Option<String>,
    /// How many of those are timed.
    pub starts: usize,
    /// The processes whose resident memory is summed.
    pub pids: BTreeSet<u32>,
    /// The limit for a request, and for a step that makes no progress.
    pub timeout: Duration,
    /// Whether pods are sent, and timed responses received, in protobuf. Patches and watch events stay JSON.
    pub protobuf: bool,
    /// Whether each bound pod's status is updated once.
    pub status_updates: bool,
    /// Whether each fake node watches its pods and its Node.
    pub node_watches: bool,
}

impl Options {
    /// No Deployment and no pod start.
    pub fn new(size: Size) -> Options {
        let pids = size.pid.into_iter().collect();
        Options {
            size,
            replicas: 0,
            image: None,
            starts: 0,
            pids,
            timeout: Duration::from_secs(120),
            protobuf: false,
            status_updates: false,
            node_watches: false,
        }
    }
}

/// An API server, and the credentials for it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Target {
    /// Its address, which is the first, and TLS.
    pub access: Access,
    /// What precedes `/api` in its URLs, without a trailing slash.
    pub path_prefix: String,
    /// The `Authorization` header.
    pub authorization: Option<HeaderValue>,
}

impl Target {
    /// A server that needs no token.
    pub fn new(access: Access) -> Target {
        Target { access, path_prefix: String::new(), authorization: None }
    }
}

/// [`measure`] with only a size, for only the summary.
///
/// # Errors
/// The text of the [`Error`].
pub async fn run(access: &Access, size: &Size, progress: impl Fn(&str)) -> Result<Cluster, String> {
    let (target, options) = (Target::new(access.clone()), Options::new(size.clone()));
    let results = measure(&target, &options, progress, std::future::pending()).await;
    results.map(|results| results.summary).map_err(|error| error.to_string())
}

/// Creates a namespace, fake nodes and pods, measures, and deletes it all, also if a step fails or `stop` completes.
/// `progress` gets a line for each step and, after an error or `stop`, the results so far.
///
/// # Errors
/// See [`Error`].
pub async fn measure(
    target: &Target,
    options: &Options,
    progress: impl Fn(&str),
    stop: impl Future<Output = ()>,
) -> Result<Results, Error> {
    let (begun, idle) = (Instant::now(), run::resident_mib(options)?);
    let api = Api::open(target, options.size.clients, options.timeout).await?.with_protobuf(options.protobuf);
    let mut results = Results::new(api.url(), options.size.clients);
    if let Some(mib) = idle {
        results.note_memory("memory at the beginning", Duration::ZERO, mib);
    }
    // `stop` does not cancel this request: only its response has the name to clean up.
    let created = api.decoded(Method::POST, NAMESPACES, objects::namespace().to_string().into()).await;
    let Object { metadata } = created.map_err(Error::during("namespace"))?;
    let scope = Scope { namespace: metadata.name, uid: metadata.uid };
    progress(&format!("measuring {} in the namespace {}", api.url(), scope.namespace));

    let mut run = Run { target, options, api, scope, results, background: JoinSet::new(), begun };
    let mut stop = pin!(stop);
    let measured = tokio::select! {
        measured = run.steps(&progress) => measured,
        () = &mut stop => Err(Error::Interrupted),
    };
    // A large cleanup takes minutes, and whoever gives up on it keeps the results.
    let shown = Once::new();
    let show_results = || {
        if !run.results.operations.is_empty() {
            shown.call_once(|| progress(&format!("results of the completed steps:\n{}", run.results)));
        }
    };
    if measured.is_err() {
        show_results();
    }
    progress("cleaning up");
    let cleaned = {
        let mut cleanup = pin!(run.clean_up());
        tokio::select! {
            cleaned = &mut cleanup => cleaned,
            () = &mut stop, if measured.is_ok() => {
                show_results();
                cleanup.await
            }
        }
    };
    if cleaned.is_err() {
        show_results();
    }
    match cleaned {
        Ok(()) => measured.map(|()| run.results),
        Err(cause) => Err(Error::Cleanup {
            namespace: run.scope.namespace,
            cause: Box::new(cause),
            earlier: measured.err().map(Box::new),
        }),
    }
}
