//! What a probe or a lifecycle hook does. Upstream: `pkg/probe` and `pkg/kubelet/lifecycle/handlers.go`.

use std::time::Duration;

use skiff_kube::IntOrString;
use skiff_kube::core::{Container, ExecAction, GRPCAction, LifecycleHandler, ObjectReference, Probe};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Code;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::cause;
use super::http::{self, Delivery};
use crate::context::Context;
use crate::pacer::Pacer;
use crate::spec::expand_static;

/// The most that is kept of a command's output.
const MAX_OUTPUT: usize = 10 << 10;
/// A gRPC probe connects this often until its time is over.
const GRPC_RECONNECT: Duration = Duration::from_secs(1);

/// A running container.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) id: String,
    /// The pod's first address.
    pub(crate) ip: String,
    /// For events.
    pub(crate) pod: ObjectReference,
    pub(crate) container: Container,
    pub(crate) pacer: Pacer,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Success,
    /// A success with something to say.
    Warning(String),
    Failure(String),
    /// The probe itself could not be run.
    Unknown(String),
}

/// Why a hook has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HookError {
    #[error("command '{command}' exited with {code}: {output}")]
    Exit { command: String, code: i32, output: String },
    #[error(transparent)]
    Runtime(#[from] skiff_cri::Error),
    #[error(transparent)]
    Http(#[from] http::HttpError),
    #[error("it has no exec, httpGet or sleep")]
    Empty,
}

impl Target {
    /// `host:port`; the port may be the name of one of the container's.
    pub(super) fn authority(&self, host: Option<&str>, port: &IntOrString) -> Option<String> {
        let number = match port {
            IntOrString::Int(number) => *number,
            IntOrString::String(name) => {
                let named =
                    self.container.ports.iter().flatten().find(|port| port.name.as_ref() == Some(name));
                named.map(|port| port.container_port).or_else(|| name.parse().ok())?
            }
        };
        let (host, port) = (
            host.filter(|host| !host.is_empty()).unwrap_or(&self.ip),
            u16::try_from(number).ok().filter(|port| *port > 0)?,
        );
        (!host.is_empty())
            .then(|| if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }
}

pub(super) async fn probe(context: &Context, target: &Target, probe: &Probe, limit: Duration) -> Outcome {
    let no_port = |port| Outcome::Unknown(format!("port {port:?} not found"));
    if let Some(action) = &probe.exec {
        exec(context, target, action, limit).await
    } else if let Some(action) = &probe.http_get {
        http::probe(target, action, limit).await
    } else if let Some(action) = &probe.tcp_socket {
        let Some(authority) = target.authority(action.host.as_deref(), &action.port) else {
            return no_port(action.port.clone());
        };
        match timeout(limit, TcpStream::connect(&authority)).await {
            Ok(Ok(_)) => Outcome::Success,
            Ok(Err(error)) => Outcome::Failure(cause::dial(&authority, &error)),
            Err(_) => Outcome::Failure(format!("dial tcp {authority}: i/o timeout")),
        }
    } else if let Some(action) = &probe.grpc {
        let Some(authority) = target.authority(None, &IntOrString::Int(action.port)) else {
            return no_port(IntOrString::Int(action.port));
        };
        Box::pin(grpc(&authority, action, limit)).await
    } else {
        Outcome::Unknown("missing probe handler".to_owned())
    }
}

fn output(response: skiff_cri::pb::ExecSyncResponse) -> String {
    let bytes: Vec<u8> = response.stdout.into_iter().chain(response.stderr).take(MAX_OUTPUT).collect();
    String::from_utf8_lossy(&bytes).into_owned()
}

async fn exec(context: &Context, target: &Target, action: &ExecAction, limit: Duration) -> Outcome {
    let written = action.command.as_deref().unwrap_or_default();
    let command = match expand_static(&target.container, written) {
        Ok(command) => command,
        Err(error) => return Outcome::Unknown(error.to_string()),
    };
    let call =
        context.cri.exec_sync_truncated(&target.id, command, limit.as_secs().cast_signed(), MAX_OUTPUT);
    match target.pacer.run(call).await {
        Ok(response) if response.exit_code == 0 => Outcome::Success,
        Ok(response) => Outcome::Failure(output(response)),
        Err(error) if error.is_deadline_exceeded() => {
            Outcome::Failure(format!("command timed out: {:?} timed out after {limit:?}", written.join(" ")))
        }
        Err(error) => Outcome::Unknown(error.to_string()),
    }
}

async fn grpc(authority: &str, action: &GRPCAction, limit: Duration) -> Outcome {
    let deadline = Instant::now() + limit;
    let endpoint = Endpoint::from_shared(format!("http://{authority}"));
    let Ok(endpoint) = endpoint.and_then(|endpoint| endpoint.user_agent(http::PROBE_AGENT)) else {
        return Outcome::Failure(format!("error: failed to connect service at {authority:?}"));
    };
    let connected = async {
        loop {
            if let Ok(channel) = endpoint.connect().await {
                return channel;
            }
            sleep(GRPC_RECONNECT).await;
        }
    };
    let Ok(channel) = timeout_at(deadline, connected).await else {
        return Outcome::Failure(format!(
            "timeout: failed to connect service {authority:?} within {limit:?}: context deadline exceeded"
        ));
    };
    let request = HealthCheckRequest { service: action.service.clone().unwrap_or_default() };
    let mut client = HealthClient::new(channel);
    let Ok(answer) = timeout_at(deadline, client.check(request)).await else {
        return Outcome::Failure(format!("timeout: health rpc did not complete within {limit:?}"));
    };
    match answer.map(|response| response.into_inner().status()) {
        Ok(ServingStatus::Serving) => Outcome::Success,
        Ok(status) => {
            Outcome::Failure(format!("service unhealthy (responded with {:?})", status.as_str_name()))
        }
        Err(status) if status.code() == Code::Unimplemented => Outcome::Failure(format!(
            "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {}",
            status.message()
        )),
        Err(status) => {
            Outcome::Failure(format!("error: health rpc probe failed: {}", skiff_cri::Error::from(status)))
        }
    }
}

/// Runs a hook for as long as it takes; the caller sets the limit.
pub(crate) async fn hook(
    context: &Context,
    target: &Target,
    handler: &LifecycleHandler,
) -> Result<(), HookError> {
    if let Some(action) = &handler.exec {
        let command = action.command.clone().unwrap_or_default();
        let call = context.cri.exec_sync_truncated(&target.id, command.clone(), 0, MAX_OUTPUT);
        match target.pacer.run(call).await? {
            response if response.exit_code == 0 => Ok(()),
            response => Err(HookError::Exit {
                command: command.join(" "),
                code: response.exit_code,
                output: output(response),
            }),
        }
    } else if let Some(action) = &handler.http_get {
        let delivery = http::hook(target, action).await?;
        if let Delivery::InClear(host) = delivery {
            context.metrics.hook_fallbacks.inc();
            let message = format!(
                "request to HTTPS lifecycle hook {host} got HTTP response, retry with HTTP succeeded"
            );
            context.recorder.warning(&target.pod, "LifecycleHTTPFallback", message);
        }
        Ok(())
    } else if let Some(action) = &handler.sleep {
        sleep(Duration::from_secs(action.seconds.max(0).unsigned_abs())).await;
        Ok(())
    } else {
        Err(HookError::Empty)
    }
}

#[cfg(test)]
mod tests {
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;

    use super::*;

    #[tokio::test]
    async fn a_grpc_probe_succeeds_only_for_a_service_that_is_serving() {
        let (reporter, service) = tonic_health::server::health_reporter();
        reporter.set_service_status("down", tonic_health::ServingStatus::NotServing).await;
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let authority = incoming.local_addr().unwrap().to_string();
        tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
        let outcome = async |service: &str| {
            grpc(&authority, &GRPCAction { port: 0, service: Some(service.into()) }, Duration::from_secs(60))
                .await
        };
        assert_eq!(outcome("").await, Outcome::Success);
        assert_eq!(
            outcome("down").await,
            Outcome::Failure("service unhealthy (responded with \"NOT_SERVING\")".into())
        );
        assert!(
            matches!(outcome("unknown").await, Outcome::Failure(message) if message.contains("NotFound"))
        );
    }

    #[tokio::test]
    async fn a_grpc_probe_of_a_closed_port_tries_until_its_time_is_over() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let authority = socket.local_addr().unwrap().to_string();
        let outcome =
            grpc(&authority, &GRPCAction { port: 0, service: None }, Duration::from_millis(20)).await;
        let expected = format!(
            "timeout: failed to connect service {authority:?} within 20ms: context deadline exceeded"
        );
        assert_eq!(outcome, Outcome::Failure(expected));
    }
}
