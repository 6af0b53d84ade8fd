//! The calls to a driver and to its registrar. Upstream: `pkg/volume/csi/csi_client.go`.
//!
//! Each call has a connection of its own, so a driver may restart at any time.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use skiff_cri::channel;
use tonic::{Code, Request, Response, Status};

use crate::pb::node_client::NodeClient;
use crate::pb::registration_client::RegistrationClient;
use crate::{Error, metrics, pb};

/// The deadline of a call to a driver: upstream's `csiTimeout`.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
const REGISTRAR_TIMEOUT: Duration = Duration::from_secs(10);
/// The most bytes that are kept of a driver's error.
const MAX_MESSAGE: usize = 1024;
/// Shorter values, such as `1` or `yes`, are too common in a message to be taken for the secret.
const MIN_SECRET: usize = 4;

/// A socket, and the name that errors give it.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) name: String,
    pub(crate) socket: PathBuf,
}

/// What a driver's Node service can do.
#[derive(Clone, Debug, Default)]
pub(crate) struct Capabilities(pub(crate) Vec<pb::Capability>);

impl Capabilities {
    pub(crate) fn has(&self, capability: pb::Capability) -> bool {
        self.0.contains(&capability)
    }
}

macro_rules! call {
    ($self:ident, $client:ident . $method:ident, $name:literal, $message:expr, $timeout:expr, $secrets:expr) => {{
        let mut request = Request::new($message);
        // The driver's deadline is the later, so that ours words the error.
        request.set_timeout($timeout + Duration::from_secs(1));
        let mut client = $client::new(channel(&$self.socket));
        $self.finish($name, $timeout, $secrets, Box::pin(client.$method(request))).await
    }};
    ($self:ident, $method:ident, $name:literal, $message:expr, $secrets:expr) => {{
        let began = Instant::now();
        let result = call!($self, NodeClient.$method, $name, $message, TIMEOUT, $secrets);
        let code = result.as_ref().err().and_then(Error::code).unwrap_or(Code::Ok);
        metrics::observe(&$self.name, $name, code, began.elapsed());
        result
    }};
}

/// A driver's message without the secrets that it was sent, which some drivers quote with their command line.
fn redact(message: &str, secrets: &[String]) -> String {
    let mut secrets: Vec<&str> = secrets.iter().map(|secret| secret.trim()).collect();
    secrets.retain(|secret| secret.len() >= MIN_SECRET);
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    let mut message = secrets.iter().fold(message.to_owned(), |text, secret| text.replace(secret, "***"));
    message.truncate(message.floor_char_boundary(MAX_MESSAGE));
    message
}

impl Client {
    async fn finish<T>(
        &self,
        call: &'static str,
        limit: Duration,
        secrets: &[String],
        answer: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Error> {
        let (code, message) = match tokio::time::timeout(limit, answer).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            // A status with a source is tonic's own, for a connection that broke: the driver has refused nothing.
            Ok(Err(status)) if std::error::Error::source(&status).is_some() => {
                (Code::Unavailable, redact(status.message(), secrets))
            }
            Ok(Err(status)) => (status.code(), redact(status.message(), secrets)),
            Err(_) => (Code::DeadlineExceeded, format!("no answer within {limit:?}")),
        };
        Err(Error::Call { driver: self.name.clone(), call, code, message })
    }

    pub(crate) async fn plugin_info(&self) -> Result<pb::PluginInfo, Error> {
        call!(self, RegistrationClient.get_info, "GetInfo", pb::InfoRequest {}, REGISTRAR_TIMEOUT, &[])
    }

    pub(crate) async fn notify(&self, error: Option<&Error>) -> Result<(), Error> {
        let status = pb::RegistrationStatus {
            plugin_registered: error.is_none(),
            error: error.map(Error::to_string).unwrap_or_default(),
        };
        call!(
            self,
            RegistrationClient.notify_registration_status,
            "NotifyRegistrationStatus",
            status,
            REGISTRAR_TIMEOUT,
            &[]
        )
        .map(drop)
    }

    pub(crate) async fn node_info(&self) -> Result<pb::NodeGetInfoResponse, Error> {
        call!(self, node_get_info, "NodeGetInfo", pb::Empty {}, &[])
    }

    pub(crate) async fn capabilities(&self) -> Result<Capabilities, Error> {
        let listed = call!(self, node_get_capabilities, "NodeGetCapabilities", pb::Empty {}, &[])?;
        Ok(Capabilities(listed.capabilities.iter().filter_map(|one| Some(one.rpc?.r#type())).collect()))
    }

    pub(crate) async fn stage(&self, request: pb::NodeStageVolumeRequest) -> Result<(), Error> {
        let secrets: Vec<_> = request.secrets.values().cloned().collect();
        call!(self, node_stage_volume, "NodeStageVolume", request, &secrets).map(drop)
    }

    pub(crate) async fn unstage(&self, request: pb::NodeUnstageVolumeRequest) -> Result<(), Error> {
        call!(self, node_unstage_volume, "NodeUnstageVolume", request, &[]).map(drop)
    }

    /// `secrets` are the tokens in the request.
    pub(crate) async fn publish(
        &self,
        request: pb::NodePublishVolumeRequest,
        mut secrets: Vec<String>,
    ) -> Result<(), Error> {
        secrets.extend(request.secrets.values().cloned());
        call!(self, node_publish_volume, "NodePublishVolume", request, &secrets).map(drop)
    }

    pub(crate) async fn unpublish(&self, request: pb::NodeUnpublishVolumeRequest) -> Result<(), Error> {
        call!(self, node_unpublish_volume, "NodeUnpublishVolume", request, &[]).map(drop)
    }

    pub(crate) async fn expand(&self, request: pb::NodeExpandVolumeRequest) -> Result<(), Error> {
        let secrets: Vec<_> = request.secrets.values().cloned().collect();
        call!(self, node_expand_volume, "NodeExpandVolume", request, &secrets).map(drop)
    }

    pub(crate) async fn stats(
        &self,
        request: pb::NodeGetVolumeStatsRequest,
    ) -> Result<Vec<pb::VolumeUsage>, Error> {
        Ok(call!(self, node_get_volume_stats, "NodeGetVolumeStats", request, &[])?.usage)
    }
}

macro_rules! opaque_debug {
    ($($request:ident),*) => {$(
        impl std::fmt::Debug for pb::$request {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($request)).field("volume_id", &self.volume_id).finish_non_exhaustive()
            }
        }
    )*};
}

opaque_debug!(NodeStageVolumeRequest, NodePublishVolumeRequest, NodeExpandVolumeRequest);

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn a_message_loses_its_secrets_before_it_is_cut() {
        let secrets = ["hunter2\n", "hunter2-admin", "1"].map(str::to_owned);
        assert_eq!(redact("exit 1: -o a=hunter2,b=hunter2-admin", &secrets), "exit 1: -o a=***,b=***");
        let long = format!("{}hunter2{}", "x".repeat(MAX_MESSAGE - 4), "é".repeat(9));
        assert!(redact(&long, &secrets).ends_with("x***"));
    }

    #[tokio::test]
    async fn a_driver_that_dies_in_a_call_leaves_it_uncertain() {
        let dir = tempfile::tempdir().unwrap();
        let client = Client { name: "d".to_owned(), socket: dir.path().join("csi.sock") };
        let listener = tokio::net::UnixListener::bind(&client.socket).unwrap();
        let die = async { listener.accept().await.unwrap().0.read_u8().await.unwrap() };
        let (result, _) = tokio::join!(client.stage(pb::NodeStageVolumeRequest::default()), die);
        let error = result.unwrap_err();
        assert!(!error.is_final(), "{error}");
        assert!(error.to_string().starts_with("CSI driver d: NodeStageVolume: "), "{error}");
    }
}
