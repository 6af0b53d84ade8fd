//! A client of the Container Runtime Interface.
//!
//! Every call has a deadline, and a connection that broke is made again by the next call.
//!
//! Upstream: `k8s.io/cri-client`.

mod checkpoint;
mod devices;
mod error;
pub mod labels;
mod metrics;
mod reply;
mod sandbox_info;
mod traces;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use hyper_util::rt::TokioIo;
use prost::Message;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};

pub use error::{EndpointError, Error};
use pb::image_service_client::ImageServiceClient;
use pb::runtime_service_client::RuntimeServiceClient;
use reply::Field;

/// The messages of `runtime.v1`.
#[allow(missing_docs, clippy::all, unreachable_pub)]
pub mod pb {
    include!(concat!(env!("OUT_DIR"), "/runtime.v1.rs"));
}

/// The deadline of a call: upstream's `runtimeRequestTimeout`.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The deadline of the calls that tell whether the runtime is healthy.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// The deadline of a pull. The runtime ends one that makes no progress much earlier.
const PULL_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// The largest list of sandboxes, containers or their stats. It is decoded as it arrives.
pub const MAX_LIST_BYTES: usize = 256 << 20;
/// The largest other answer.
const MAX_MESSAGE: usize = 16 << 20;
/// gRPC can say no more than eight digits of hours.
const MAX_TIMEOUT: Duration = Duration::from_secs(1 << 32);

/// What a call gives.
pub type Result<T> = std::result::Result<T, Error>;

/// A container runtime. Clones share the connection.
#[derive(Clone, Debug)]
pub struct Cri {
    runtime: Channel,
    images: Channel,
}

/// The runtime's events, until the connection breaks.
#[derive(Debug)]
pub struct Events(tonic::Streaming<pb::ContainerEventResponse>);

impl Events {
    /// The next event; `None` when the runtime has ended the stream.
    pub async fn next(&mut self) -> Result<Option<pb::ContainerEventResponse>> {
        Ok(self.0.message().await?)
    }
}

/// The socket that an endpoint names: `unix:///path`, or the path alone.
pub fn socket_path(endpoint: &str) -> std::result::Result<PathBuf, EndpointError> {
    let path = Path::new(endpoint.strip_prefix("unix://").unwrap_or(endpoint));
    if path.is_absolute() { Ok(path.to_owned()) } else { Err(EndpointError(endpoint.to_owned())) }
}

/// A gRPC channel to the Unix socket of a runtime or a plugin, which connects at the first call.
pub fn channel(socket: &Path) -> Channel {
    let socket = socket.to_owned();
    let connect = move |_| {
        let socket = socket.clone();
        async move {
            let named =
                |e: std::io::Error| std::io::Error::new(e.kind(), format!("{}: {e}", socket.display()));
            UnixStream::connect(&socket).await.map(TokioIo::new).map_err(named)
        }
    };
    Endpoint::from_static("http://localhost").connect_with_connector_lazy(tower::service_fn(connect))
}

/// Makes a unary call with a deadline that both sides know.
macro_rules! call {
    ($client:expr, $method:ident, $message:expr) => {
        call!($client, $method, $message, TIMEOUT)
    };
    ($client:expr, $method:ident, $message:expr, $timeout:expr) => {{
        let mut request = tonic::Request::new($message);
        request.set_timeout($timeout.min(MAX_TIMEOUT));
        let span = traces::start(stringify!($method), &mut request);
        let began = Instant::now();
        // Boxed, so that the futures of callers stay small.
        let result = Box::pin($client.$method(request)).await.map(tonic::Response::into_inner);
        metrics::record(stringify!($method), began, span.end(result))
    }};
}

fn id(id: &str) -> pb::Id {
    pb::Id { id: id.to_owned() }
}

fn of_pod(uid: Option<&str>) -> BTreeMap<String, String> {
    uid.map(|uid| (labels::POD_UID.to_owned(), uid.to_owned())).into_iter().collect()
}

fn image(name: &str) -> pb::ImageRequest {
    pb::ImageRequest { image: Some(pb::ImageSpec { image: name.to_owned(), ..pb::ImageSpec::default() }) }
}

/// Removing what is not there has succeeded.
fn removed(result: Result<pb::Empty>) -> Result<()> {
    match result {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(seconds.max(0).unsigned_abs())
}

impl Cri {
    /// A client of the runtime at a socket, with its images at that one or another. Nothing is connected
    /// to before the first call.
    pub fn new(runtime: &Path, images: Option<&Path>) -> Cri {
        let runtime = channel(runtime);
        Cri { images: images.map_or_else(|| runtime.clone(), channel), runtime }
    }

    fn runtime(&self) -> RuntimeServiceClient<Channel> {
        RuntimeServiceClient::new(self.runtime.clone()).max_decoding_message_size(MAX_MESSAGE)
    }

    fn images(&self) -> ImageServiceClient<Channel> {
        ImageServiceClient::new(self.images.clone()).max_decoding_message_size(MAX_MESSAGE)
    }

    async fn list<T: Message + Default>(&self, method: &str, request: impl Message) -> Result<Vec<T>> {
        let began = Instant::now();
        let result = Box::pin(reply::list(&self.runtime, method, request.encode_to_vec())).await;
        metrics::record(method, began, result)
    }

    /// The runtime's name and version.
    pub async fn version(&self) -> Result<pb::VersionResponse> {
        call!(self.runtime(), version, pb::VersionRequest { version: "0.1.0".to_owned() }, STATUS_TIMEOUT)
    }

    /// Its conditions, handlers and features.
    pub async fn status(&self) -> Result<pb::StatusResponse> {
        call!(self.runtime(), status, pb::Empty {}, STATUS_TIMEOUT)
    }

    /// Its cgroup driver; `None` where it is too old to say.
    pub async fn cgroup_driver(&self) -> Result<Option<pb::CgroupDriver>> {
        match call!(self.runtime(), runtime_config, pb::Empty {}, STATUS_TIMEOUT) {
            Ok(config) => Ok(config.linux.map(|linux| linux.cgroup_driver())),
            Err(error) if error.is_unimplemented() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// What happens to containers and sandboxes. containerd answers only with the first event.
    pub async fn events(&self) -> Result<Events> {
        Ok(Events(Box::pin(self.runtime().get_container_events(pb::Empty {})).await?.into_inner()))
    }

    /// Creates and starts a sandbox; gives its id.
    pub async fn run_sandbox(&self, config: pb::PodSandboxConfig, runtime_handler: &str) -> Result<String> {
        let request =
            pb::RunPodSandboxRequest { config: Some(config), runtime_handler: runtime_handler.into() };
        Ok(call!(self.runtime(), run_pod_sandbox, request, TIMEOUT * 2)?.id)
    }

    /// Stops a sandbox with all in it, and releases its network.
    pub async fn stop_sandbox(&self, sandbox: &str) -> Result<()> {
        removed(call!(self.runtime(), stop_pod_sandbox, id(sandbox)))
    }

    /// Removes a sandbox with all in it.
    pub async fn remove_sandbox(&self, sandbox: &str) -> Result<()> {
        removed(call!(self.runtime(), remove_pod_sandbox, id(sandbox)))
    }

    /// The status of a sandbox.
    pub async fn sandbox_status(&self, sandbox: &str) -> Result<pb::PodSandboxStatus> {
        Ok(call!(self.runtime(), pod_sandbox_status, id(sandbox))?.status.unwrap_or_default())
    }

    /// The sandboxes of the pod with a UID, or all.
    pub async fn sandboxes(&self, pod: Option<&str>) -> Result<Vec<pb::PodSandbox>> {
        let filter = Some(pb::PodSandboxFilter { label_selector: of_pod(pod) });
        self.list("ListPodSandbox", pb::ListPodSandboxRequest { filter }).await
    }

    /// What the ready sandboxes and their containers use.
    pub async fn sandbox_stats(&self) -> Result<Vec<pb::PodSandboxStats>> {
        self.list("ListPodSandboxStats", pb::Empty {}).await
    }

    /// What one sandbox uses.
    pub async fn sandbox_stats_of(&self, sandbox: &str) -> Result<pb::PodSandboxStats> {
        Ok(call!(self.runtime(), pod_sandbox_stats, id(sandbox))?.stats.unwrap_or_default())
    }

    /// Creates a container; gives its id.
    pub async fn create_container(&self, request: pb::CreateContainerRequest) -> Result<String> {
        Ok(call!(self.runtime(), create_container, request)?.id)
    }

    /// Starts a container.
    pub async fn start_container(&self, container: &str) -> Result<()> {
        call!(self.runtime(), start_container, id(container)).map(drop)
    }

    /// Sends a container its stop signal, and SIGKILL after so many seconds.
    pub async fn stop_container(&self, container: &str, grace: i64) -> Result<()> {
        // The runtime counts in nanoseconds.
        let timeout = grace.min(i64::from(i32::MAX));
        let request = pb::StopContainerRequest { container_id: container.to_owned(), timeout };
        removed(call!(self.runtime(), stop_container, request, TIMEOUT + seconds(timeout)))
    }

    /// Removes a container.
    pub async fn remove_container(&self, container: &str) -> Result<()> {
        removed(call!(self.runtime(), remove_container, id(container)))
    }

    /// The status of a container.
    pub async fn container_status(&self, container: &str) -> Result<pb::ContainerStatus> {
        Ok(call!(self.runtime(), container_status, id(container))?.status.unwrap_or_default())
    }

    /// The containers of the pod with a UID, or all.
    pub async fn containers(&self, pod: Option<&str>) -> Result<Vec<pb::Container>> {
        let filter = Some(pb::ContainerFilter { label_selector: of_pod(pod) });
        self.list("ListContainers", pb::ListContainersRequest { filter }).await
    }

    /// What the containers use.
    pub async fn container_stats(&self) -> Result<Vec<pb::ContainerStats>> {
        self.list("ListContainerStats", pb::ListContainerStatsRequest { filter: None }).await
    }

    /// What the containers of one sandbox use.
    pub async fn container_stats_of(&self, sandbox: &str) -> Result<Vec<pb::ContainerStats>> {
        let filter = Some(pb::ContainerStatsFilter { pod_sandbox_id: sandbox.to_owned() });
        self.list("ListContainerStats", pb::ListContainerStatsRequest { filter }).await
    }

    /// Changes the limits of a running container.
    pub async fn update_container(&self, container: &str, linux: pb::LinuxContainerResources) -> Result<()> {
        let request =
            pb::UpdateContainerResourcesRequest { container_id: container.to_owned(), linux: Some(linux) };
        call!(self.runtime(), update_container_resources, request).map(drop)
    }

    /// Makes the runtime open a container's log again, after it was renamed.
    pub async fn reopen_log(&self, container: &str) -> Result<()> {
        call!(self.runtime(), reopen_container_log, id(container)).map(drop)
    }

    /// Runs a command in a container for at most so many seconds; 0 is without end.
    pub async fn exec_sync(
        &self,
        container: &str,
        cmd: Vec<String>,
        timeout: i64,
    ) -> Result<pb::ExecSyncResponse> {
        self.exec_sync_truncated(container, cmd, timeout, MAX_MESSAGE).await
    }

    /// The same, with only the first `max_bytes` of stdout and of stderr. The rest is never held.
    pub async fn exec_sync_truncated(
        &self,
        container: &str,
        cmd: Vec<String>,
        timeout: i64,
        max_bytes: usize,
    ) -> Result<pb::ExecSyncResponse> {
        let deadline = if timeout > 0 { TIMEOUT.saturating_add(seconds(timeout)) } else { MAX_TIMEOUT };
        let request = pb::ExecSyncRequest { container_id: container.to_owned(), cmd, timeout };
        let mut response = pb::ExecSyncResponse::default();
        let set = |number: u64, value: Field| {
            match (number, value) {
                (1, Field::Bytes(bytes)) => response.stdout = bytes,
                (2, Field::Bytes(bytes)) => response.stderr = bytes,
                (3, Field::Varint(code)) => response.exit_code = code as i32,
                _ => {}
            }
            Ok(())
        };
        let (request, began) = (request.encode_to_vec(), Instant::now());
        let call = Box::pin(reply::call(&self.runtime, "ExecSync", request, deadline, max_bytes, set));
        metrics::record("exec_sync", began, call.await)?;
        Ok(response)
    }

    /// A URL, good for one use, that streams a command.
    pub async fn exec(&self, request: pb::ExecRequest) -> Result<String> {
        Ok(call!(self.runtime(), exec, request)?.url)
    }

    /// A URL, good for one use, that streams a container's main process.
    pub async fn attach(&self, request: pb::AttachRequest) -> Result<String> {
        Ok(call!(self.runtime(), attach, request)?.url)
    }

    /// A URL, good for one use, that forwards ports of a sandbox.
    pub async fn port_forward(&self, request: pb::PortForwardRequest) -> Result<String> {
        Ok(call!(self.runtime(), port_forward, request)?.url)
    }

    /// All images.
    pub async fn list_images(&self) -> Result<Vec<pb::Image>> {
        Ok(call!(self.images(), list_images, pb::Empty {})?.images)
    }

    /// The image with a name or id, if it is there.
    pub async fn image_status(&self, name: &str) -> Result<Option<pb::Image>> {
        Ok(call!(self.images(), image_status, image(name))?.image)
    }

    /// Pulls an image; gives its id.
    pub async fn pull_image(&self, request: pb::PullImageRequest) -> Result<String> {
        Ok(call!(self.images(), pull_image, request, PULL_TIMEOUT)?.id)
    }

    /// Removes an image under all its names.
    pub async fn remove_image(&self, name: &str) -> Result<()> {
        removed(call!(self.images(), remove_image, image(name)))
    }

    /// Where images are kept, and how much they take.
    pub async fn image_filesystem(&self) -> Result<Option<pb::FilesystemUsage>> {
        Ok(call!(self.images(), image_fs_info, pb::Empty {})?.image_filesystems.into_iter().next())
    }
}

impl fmt::Debug for pb::AuthConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuthConfig").field("server_address", &self.server_address).finish_non_exhaustive()
    }
}
