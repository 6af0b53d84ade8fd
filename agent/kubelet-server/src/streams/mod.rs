//! `/exec`, `/attach`, `/portForward` and `/run`: finds the container or sandbox, and asks the runtime.
//!
//! Upstream: `getExec`, `getAttach`, `getPortForward` and `getRun`.

mod proxy;
mod relay;

use std::sync::Arc;

use http::header::UPGRADE;
use skiff_cri::pb;
use skiff_kube::Object;
use skiff_kube::core::Pod;

pub(crate) use self::proxy::is_negotiation;
pub(crate) use self::relay::relay;
use crate::listener::Connection;
use crate::pods::container_tty;
use crate::request::{Query, Request};
use crate::response::{HttpError, JSON, Result, whole};
use crate::routes::Server;

/// How long a command of `/run` may take.
const RUN_TIMEOUT_SECONDS: i64 = 3600;

/// What a path names.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    namespace: &'a str,
    name: &'a str,
    uid: Option<&'a str>,
    container: &'a str,
}

impl<'a> Target<'a> {
    /// `NAMESPACE/POD[/UID]`.
    pub(crate) fn pod(path: &[&'a str]) -> Result<Self> {
        match *path {
            [namespace, name] => Ok(Target { namespace, name, uid: None, container: "" }),
            [namespace, name, uid] => Ok(Target { namespace, name, uid: Some(uid), container: "" }),
            _ => Err(HttpError::no_route()),
        }
    }

    /// `NAMESPACE/POD[/UID]/CONTAINER`.
    pub(crate) fn container(path: &[&'a str]) -> Result<Self> {
        let (container, pod) = path.split_last().ok_or_else(HttpError::no_route)?;
        Ok(Target { container, ..Target::pod(pod)? })
    }

    pub(crate) fn find_pod(self, server: &Server) -> Result<Arc<Pod>> {
        let pod = server
            .host
            .pod(self.namespace, self.name)
            .ok_or_else(|| HttpError::not_found("pod does not exist"))?;
        match self.uid {
            Some(uid) if uid != pod.uid() => Err(HttpError::not_found("pod not found")),
            _ => Ok(pod),
        }
    }

    /// The ID of the running container.
    pub(crate) async fn find_container(self, server: &Server, pod: &Pod) -> Result<String> {
        let containers = server.cri.containers(Some(pod.uid())).await.map_err(runtime_error)?;
        let running = containers.into_iter().filter(|container| {
            container.state() == pb::ContainerState::ContainerRunning
                && container.metadata.as_ref().is_some_and(|metadata| metadata.name == self.container)
        });
        let newest = running.max_by_key(|container| container.created_at);
        Ok(newest
            .ok_or_else(|| HttpError::internal(format!("container not found ({:?})", self.container)))?
            .id)
    }
}

fn runtime_error(error: skiff_cri::Error) -> HttpError {
    if error.is_not_found() { HttpError::not_found(error) } else { HttpError::internal(error) }
}

/// The streams that a client asks for.
struct Channels {
    stdin: bool,
    stdout: bool,
    stderr: bool,
    tty: bool,
}

impl Channels {
    fn parse(query: &Query) -> Result<Channels> {
        let [stdin, stdout, stderr, tty] =
            ["input", "output", "error", "tty"].map(|name| query.get(name) == Some("1"));
        // A terminal has one output.
        let stderr = stderr && !tty;
        if !(stdin || stdout || stderr) {
            return Err(HttpError::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
        }
        Ok(Channels { stdin, stdout, stderr, tty })
    }
}

pub(crate) async fn exec(
    server: &Server,
    target: Target<'_>,
    query: &Query,
    request: Request,
    connection: &Connection,
) -> Result {
    let Channels { stdin, stdout, stderr, tty } = Channels::parse(query)?;
    let container_id = target.find_container(server, &*target.find_pod(server)?).await?;
    proxy::require_upgrade(&request)?;
    let cmd = query.all("command").map(str::to_owned).collect();
    let url = server.cri.exec(pb::ExecRequest { container_id, cmd, tty, stdin, stdout, stderr }).await;
    proxy::upgrade(&url.map_err(runtime_error)?, request, connection).await
}

pub(crate) async fn attach(
    server: &Server,
    target: Target<'_>,
    query: &Query,
    request: Request,
    connection: &Connection,
) -> Result {
    let Channels { stdin, stdout, stderr, .. } = Channels::parse(query)?;
    let pod = target.find_pod(server)?;
    let container_id = target.find_container(server, &pod).await?;
    proxy::require_upgrade(&request)?;
    // Whether there is a terminal was settled when the container was created.
    let tty = container_tty(&pod, target.container) == Some(true);
    let url = server.cri.attach(pb::AttachRequest { container_id, stdin, tty, stdout, stderr }).await;
    proxy::upgrade(&url.map_err(runtime_error)?, request, connection).await
}

pub(crate) async fn port_forward(
    server: &Server,
    target: Target<'_>,
    query: &Query,
    request: Request,
    connection: &Connection,
) -> Result {
    // SPDY names a port in the headers of each stream.
    let is_websocket =
        request.headers().get(UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"));
    let port = if is_websocket { ports(query)? } else { Vec::new() };
    let pod = target.find_pod(server)?;
    let sandboxes = server.cri.sandboxes(Some(pod.uid())).await.map_err(runtime_error)?;
    let ready = sandboxes.into_iter().filter(|sandbox| sandbox.state() == pb::PodSandboxState::SandboxReady);
    let not_found =
        || HttpError::internal(format!("pod not found (\"{}_{}\")", target.name, target.namespace));
    let pod_sandbox_id = ready.max_by_key(|sandbox| sandbox.created_at).ok_or_else(not_found)?.id;
    proxy::require_upgrade(&request)?;
    let url = server.cri.port_forward(pb::PortForwardRequest { pod_sandbox_id, port }).await;
    proxy::upgrade(&url.map_err(runtime_error)?, request, connection).await
}

fn ports(query: &Query) -> Result<Vec<i32>> {
    let port = |text: &str| match text.parse::<u16>() {
        Ok(0) => Err(HttpError::bad_request(format!("port {text:?} must be > 0"))),
        Ok(port) => Ok(i32::from(port)),
        Err(error) => Err(HttpError::bad_request(format!("unable to parse {text:?} as a port: {error}"))),
    };
    query.get("port").ok_or_else(|| HttpError::bad_request("query parameter \"port\" is required"))?;
    query.all("port").flat_map(|list| list.split(',')).map(port).collect()
}

pub(crate) async fn run(server: &Server, target: Target<'_>, query: &Query) -> Result {
    let line =
        query.get("cmd").ok_or_else(|| HttpError::bad_request("query parameter \"cmd\" is required"))?;
    let id = target.find_container(server, &*target.find_pod(server)?).await?;
    let cmd = line.split(' ').map(str::to_owned).collect();
    let ended = server.cri.exec_sync(&id, cmd, RUN_TIMEOUT_SECONDS).await.map_err(HttpError::internal)?;
    if ended.exit_code != 0 {
        let stderr = String::from_utf8_lossy(&ended.stderr);
        return Err(HttpError::internal(format!(
            "command '{line}' exited with {}: {stderr}",
            ended.exit_code
        )));
    }
    Ok(whole(JSON, [ended.stdout, ended.stderr].concat()))
}
