//! A CSI driver with its registrar, served by the test on sockets of a host. It makes real mounts there: a
//! volume is a tmpfs, or a loop device in mode Block.

mod service;
mod volumes;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::UnixListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;
pub use tonic::Code;
use tonic::transport::Server;
use tonic::transport::server::Router;

use crate::{Host, eventually, require};
use service::Service;

/// The messages of `csi.v1` and `pluginregistration`.
#[allow(missing_docs, clippy::all, unreachable_pub)]
pub mod pb {
    include!(concat!(env!("OUT_DIR"), "/csi.v1.rs"));
    include!(concat!(env!("OUT_DIR"), "/pluginregistration.rs"));
}

/// A call about a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Method {
    #[default]
    Stage,
    Publish,
    Expand,
    Unpublish,
    Unstage,
}

/// What a call was given; what its request lacks is empty.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs)]
pub struct Call {
    pub method: Method,
    pub volume: String,
    pub staging: String,
    pub target: String,
    pub capability: pb::VolumeCapability,
    pub read_only: bool,
    pub bytes: i64,
    pub publish_context: BTreeMap<String, String>,
    pub volume_context: BTreeMap<String, String>,
    pub secrets: BTreeMap<String, String>,
}

/// What the driver does with a call, other than to serve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It waits before it has done anything.
    HangBefore,
    /// It does the work, and waits before it answers.
    HangAfter,
    /// It refuses, and quotes its secrets.
    Fail(Code),
}

/// What the driver says of itself when it registers.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct Identity {
    pub version: &'static str,
    pub node_id: String,
    pub max_volumes: i64,
    pub topology: BTreeMap<String, String>,
}

impl Default for Identity {
    fn default() -> Self {
        Identity { version: "1.0.0", node_id: "id".to_owned(), max_volumes: 0, topology: BTreeMap::new() }
    }
}

#[derive(Default)]
struct State {
    identity: Identity,
    statuses: Vec<pb::RegistrationStatus>,
    calls: Vec<Call>,
    /// By the volumes with a call under way: whether it hangs.
    pending: BTreeMap<String, bool>,
    /// The calls that the specification forbids.
    violations: Vec<String>,
}

/// A driver on a host. Dropping it deregisters it, and fails the test if the node has broken the rules of CSI.
pub struct Driver {
    service: Service,
    runtime: Option<Runtime>,
    registration: PathBuf,
}

impl Driver {
    /// Serves the Node service; the node learns of it by [`Driver::register`].
    pub fn start(host: &Host, name: &str, capabilities: &[pb::Capability]) -> Driver {
        let service = Service(Arc::new(service::Inner {
            name: name.to_owned(),
            endpoint: format!("/var/lib/kubelet/plugins/{name}/csi.sock"),
            capabilities: capabilities.to_vec(),
            state: Mutex::default(),
            faults: watch::Sender::default(),
            volumes: Mutex::new(volumes::Volumes::new(host, name)),
        }));
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let registration = host.path(&format!("/var/lib/kubelet/plugins_registry/{name}-reg.sock"));
        let driver = Driver { service, runtime: Some(runtime.expect("a runtime")), registration };
        let socket = host.path(&driver.service.0.endpoint);
        std::fs::create_dir(socket.with_file_name("")).expect("the kubelet has made its folder plugins");
        let server = pb::node_server::NodeServer::new(driver.service.clone());
        driver.serve(&socket, Server::builder().add_service(server));
        driver
    }

    fn serve(&self, socket: &std::path::Path, router: Router) {
        let runtime = self.runtime.as_ref().expect("it runs");
        let _entered = runtime.enter();
        let listener = UnixListener::bind(socket).expect("a socket on the host");
        let incoming = futures::stream::poll_fn(move |context| {
            listener.poll_accept(context).map(|accepted| Some(accepted.map(|(stream, _)| stream)))
        });
        runtime.spawn(router.serve_with_incoming(incoming));
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.service.0.name
    }

    /// Starts the registrar on a new socket; gives the node's answer.
    pub fn register(&self, identity: Identity) -> Result<(), String> {
        self.deregister();
        let earlier = {
            let mut state = self.service.0.state.lock();
            state.identity = identity;
            state.statuses.len()
        };
        let server = pb::registration_server::RegistrationServer::new(self.service.clone());
        self.serve(&self.registration, Server::builder().add_service(server));
        let status = eventually("the node has answered the registrar", || {
            self.service.0.state.lock().statuses.get(earlier).cloned().ok_or_else(|| "it has not".to_owned())
        });
        require(status.plugin_registered, status.error)
    }

    /// Removes the registrar's socket.
    pub fn deregister(&self) {
        let _ = std::fs::remove_file(&self.registration);
    }

    /// Applies to each such call from now on.
    pub fn inject(&self, method: Method, volume: &str, fault: Fault) {
        self.service.0.faults.send_modify(|faults| faults.push((method, volume.to_owned(), fault)));
    }

    /// Ends all faults; the calls that hang go on.
    pub fn heal(&self) {
        self.service.0.faults.send_replace(Vec::new());
    }

    /// Waits until the calls under way are those for these volumes, and they hang.
    #[track_caller]
    pub fn wait_hanging(&self, volumes: &[&str]) {
        let expected: BTreeMap<_, _> = volumes.iter().map(|volume| ((*volume).to_owned(), true)).collect();
        eventually("the calls hang", || crate::expect_eq(&self.service.0.state.lock().pending, &expected));
    }

    /// All calls so far.
    pub fn calls(&self) -> Vec<Call> {
        self.service.0.state.lock().calls.clone()
    }

    /// The calls of a method for a volume.
    pub fn calls_of(&self, method: Method, volume: &str) -> Vec<Call> {
        self.calls().into_iter().filter(|call| call.method == method && call.volume == volume).collect()
    }

    /// The staging and target paths of a volume that have not been undone.
    pub fn paths(&self, volume: &str) -> Vec<String> {
        self.service.0.volumes.lock().paths(volume)
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.deregister();
        drop(self.runtime.take());
        let state = self.service.0.state.lock();
        if std::thread::panicking() {
            let calls: Vec<_> = state.calls.iter().map(|call| (call.method, &call.volume)).collect();
            eprintln!("--- calls of {}: {calls:?}\n{:?}", self.name(), state.violations);
        } else {
            assert!(state.violations.is_empty(), "{:?}", state.violations);
        }
    }
}
