//! Unary gRPC calls to a plugin on a Unix socket of this host.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use prost::Message;
use tokio::net::UnixStream;
use tonic::Status;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

/// A failed call.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{method}: {code:?}: {message}")]
pub(crate) struct CallError {
    method: &'static str,
    code: tonic::Code,
    message: String,
}

/// Connects at the first call, and again after the connection breaks.
#[derive(Debug)]
pub(crate) struct PluginClient {
    socket: PathBuf,
    timeout: Duration,
    channel: OnceLock<Channel>,
}

impl PluginClient {
    /// `socket` is a path, or `@` and an abstract name.
    pub(crate) fn new(socket: &str, timeout: Duration) -> PluginClient {
        let socket = socket.strip_prefix('@').map_or_else(|| socket.to_owned(), |name| format!("\0{name}"));
        PluginClient { socket: socket.into(), timeout, channel: OnceLock::new() }
    }

    fn connect(&self) -> Channel {
        let socket = self.socket.clone();
        let connect = move |_| {
            let socket = socket.clone();
            async move { UnixStream::connect(&socket).await.map(TokioIo::new) }
        };
        Endpoint::from_static("http://localhost").connect_with_connector_lazy(tower::service_fn(connect))
    }

    /// `method` is `/package.Service/Method`.
    pub(crate) fn call<Q, R>(
        &self,
        method: &'static str,
        request: Q,
    ) -> BoxFuture<'static, Result<R, CallError>>
    where
        Q: Message + Send + Sync + 'static,
        R: Message + Default + Send + Sync + 'static,
    {
        let (mut client, timeout) =
            (Grpc::new(self.channel.get_or_init(|| self.connect()).clone()), self.timeout);
        let call = async move {
            client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            let path = PathAndQuery::from_static(method);
            client.unary(tonic::Request::new(request), path, ProstCodec::<Q, R>::default()).await
        };
        async move {
            let status = match tokio::time::timeout(timeout, call).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded(format!("no response within {timeout:?}")),
            };
            Err(CallError { method, code: status.code(), message: status.message().to_owned() })
        }
        .boxed()
    }
}
