//! A stand-in for a container runtime: CRI over gRPC on a Unix socket.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use prost::Message;
use skiff_cri::{labels, pb};
use skiff_kube::Task;
use tokio::net::UnixListener;
use tokio::task::JoinSet;

const UNKNOWN: u16 = 2;
const NOT_FOUND: u16 = 5;
const UNIMPLEMENTED: u16 = 12;

/// When everything was created, and ten seconds later measured.
const CREATED: i64 = 1_700_000_000_000_000_000;
const MEASURED: i64 = CREATED + 10_000_000_000;

/// Each pod `P` has the UID `uid-P`, the sandbox `sandbox-P`, and a container `app` with the ID `app-P`.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) pods: Vec<&'static str>,
    /// The pod whose stats fail, and with them every call that covers it.
    pub(crate) broken: Option<&'static str>,
    pub(crate) exited: bool,
    /// Holds the images, and `ID.log` for each container.
    pub(crate) dir: String,
    pub(crate) stream_url: String,
    /// The method and the request of each call.
    pub(crate) calls: Vec<(String, Bytes)>,
}

impl State {
    pub(crate) fn requests<M: Message + Default>(&self, method: &str) -> Vec<M> {
        self.calls.iter().filter(|(name, _)| name == method).map(|(_, body)| decode(body)).collect()
    }

    fn answer(&self, method: &str, body: &[u8]) -> Result<Vec<u8>, u16> {
        let number = |value| Some(pb::UInt64Value { value });
        let of_pod = |pod: &str| {
            [(labels::POD_UID.into(), format!("uid-{pod}")), (labels::POD_NAME.into(), pod.into())].into()
        };
        let selected = |selector: std::collections::BTreeMap<String, String>| {
            self.pods.iter().filter(move |pod| {
                selector.get(labels::POD_UID).is_none_or(|uid| *uid == format!("uid-{pod}"))
            })
        };
        let disk = |bytes| pb::FilesystemUsage {
            timestamp: MEASURED,
            fs_id: Some(pb::FilesystemIdentifier { mountpoint: self.dir.clone() }),
            used_bytes: number(bytes),
            inodes_used: number(3),
        };
        Ok(match method {
            "ListPodSandbox" => {
                let selector =
                    decode::<pb::ListPodSandboxRequest>(body).filter.unwrap_or_default().label_selector;
                let sandbox = |pod: &&str| pb::PodSandbox {
                    id: format!("sandbox-{pod}"),
                    created_at: CREATED,
                    labels: of_pod(pod),
                    ..Default::default()
                };
                pb::ListPodSandboxResponse { items: selected(selector).map(sandbox).collect() }
                    .encode_to_vec()
            }
            "ListContainers" => {
                let selector =
                    decode::<pb::ListContainersRequest>(body).filter.unwrap_or_default().label_selector;
                let container = |id: &str, pod: &str, state: pb::ContainerState| pb::Container {
                    id: format!("{id}-{pod}"),
                    pod_sandbox_id: format!("sandbox-{pod}"),
                    metadata: Some(pb::ContainerMetadata { name: "app".into(), attempt: 0 }),
                    state: state.into(),
                    created_at: CREATED,
                    labels: of_pod(pod),
                    ..Default::default()
                };
                let both = |pod: &&str| {
                    [
                        container("app", pod, pb::ContainerState::ContainerRunning),
                        container("old", pod, pb::ContainerState::ContainerExited),
                    ]
                };
                pb::ListContainersResponse { containers: selected(selector).flat_map(both).collect() }
                    .encode_to_vec()
            }
            "ContainerStatus" => {
                let id = decode::<pb::Id>(body).id;
                if id == "removed" {
                    return Err(NOT_FOUND);
                }
                let state = if self.exited {
                    pb::ContainerState::ContainerExited
                } else {
                    pb::ContainerState::ContainerRunning
                };
                let status = pb::ContainerStatus {
                    state: state.into(),
                    log_path: format!("{}/{id}.log", self.dir),
                    ..Default::default()
                };
                pb::ContainerStatusResponse { status: Some(status) }.encode_to_vec()
            }
            "ListContainerStats" => {
                let filter = decode::<pb::ListContainerStatsRequest>(body).filter;
                let covered = self.pods.iter().filter(|pod| {
                    filter.as_ref().is_none_or(|f| f.pod_sandbox_id == format!("sandbox-{pod}"))
                });
                let stats = |pod: &&str| match Some(*pod) == self.broken {
                    true => Err(UNKNOWN),
                    false => Ok(pb::ContainerStats {
                        attributes: Some(pb::ContainerAttributes {
                            id: format!("app-{pod}"),
                            ..Default::default()
                        }),
                        cpu: Some(pb::CpuUsage {
                            timestamp: MEASURED,
                            usage_core_nano_seconds: number(2_500_000_000),
                            usage_nano_cores: None,
                        }),
                        memory: Some(pb::MemoryUsage {
                            timestamp: MEASURED,
                            working_set_bytes: number(4096),
                            ..Default::default()
                        }),
                        writable_layer: Some(disk(1_000_000)),
                    }),
                };
                pb::ListContainerStatsResponse { stats: covered.map(stats).collect::<Result<_, _>>()? }
                    .encode_to_vec()
            }
            "PodSandboxStats" => {
                let eth0 = pb::NetworkInterfaceUsage {
                    name: "eth0".into(),
                    rx_bytes: number(77),
                    ..Default::default()
                };
                let linux = Some(pb::LinuxPodSandboxStats {
                    network: Some(pb::NetworkUsage {
                        timestamp: MEASURED,
                        default_interface: Some(eth0),
                        interfaces: Vec::new(),
                    }),
                    process: Some(pb::ProcessUsage { process_count: number(2) }),
                    ..Default::default()
                });
                pb::PodSandboxStatsResponse { stats: Some(pb::PodSandboxStats { attributes: None, linux }) }
                    .encode_to_vec()
            }
            "ImageFsInfo" => {
                pb::ImageFsInfoResponse { image_filesystems: vec![disk(123_456)] }.encode_to_vec()
            }
            "Exec" | "Attach" | "PortForward" => {
                pb::StreamUrl { url: self.stream_url.clone() }.encode_to_vec()
            }
            "CheckpointContainer" => Vec::new(),
            "ExecSync" => {
                let stdout = decode::<pb::ExecSyncRequest>(body).cmd.join("|").into();
                pb::ExecSyncResponse { stdout, ..Default::default() }.encode_to_vec()
            }
            _ => return Err(UNIMPLEMENTED),
        })
    }
}

fn decode<M: Message + Default>(body: &[u8]) -> M {
    M::decode(body).unwrap()
}

/// Serves until the task is dropped, which breaks its connections.
pub(crate) fn start(socket: &Path, state: Arc<Mutex<State>>) -> Task {
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket).unwrap();
    let service = service_fn(move |request: Request<Incoming>| {
        let state = state.clone();
        async move {
            let method = request.uri().path().rsplit('/').next().unwrap().to_owned();
            let body = request.into_body().collect().await?.to_bytes().slice(5..);
            let answer = state.lock().answer(&method, &body);
            state.lock().calls.push((method, body));
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", answer.as_ref().err().copied().unwrap_or(0).into());
            let framed =
                |message: Vec<u8>| [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
            let data = answer.ok().map(|message| Frame::data(Bytes::from(framed(message))));
            let frames = data.into_iter().chain([Frame::trailers(trailers)]).map(Ok::<_, Infallible>);
            let response = Response::builder().header("content-type", "application/grpc");
            Ok::<_, hyper::Error>(response.body(StreamBody::new(futures::stream::iter(frames))).unwrap())
        }
    });
    Task::spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            let socket = TokioIo::new(listener.accept().await.unwrap().0);
            connections
                .spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(socket, service.clone()));
        }
    })
}
