//! CreateContainer with device files and CDI devices.
//!
//! [`pb::ContainerConfig`] is public and exhaustive, so it cannot gain `devices`. Protobuf messages merge when they
//! are concatenated, and the field is appended to the encoded configuration instead.

use prost::Message;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic_prost::ProstCodec;

use crate::{Cri, Result, TIMEOUT, pb};

/// The part of `ContainerConfig` that is appended.
#[derive(Message)]
struct Devices {
    #[prost(message, repeated, tag = "8")]
    devices: Vec<pb::Device>,
    #[prost(message, repeated, tag = "17")]
    cdi_devices: Vec<CdiDevice>,
}

#[derive(Message)]
struct CdiDevice {
    #[prost(string, tag = "1")]
    name: String,
}

/// `CreateContainerRequest` with its configuration encoded.
#[derive(Message)]
struct Request {
    #[prost(string, tag = "1")]
    pod_sandbox_id: String,
    #[prost(bytes = "vec", tag = "2")]
    config: Vec<u8>,
    #[prost(message, optional, tag = "3")]
    sandbox_config: Option<pb::PodSandboxConfig>,
}

impl Cri {
    /// Creates a container that has devices of the host, and gives its id.
    pub async fn create_container_with_devices(
        &self,
        request: pb::CreateContainerRequest,
        devices: Vec<pb::Device>,
    ) -> Result<String> {
        self.create_container_with_cdi_devices(request, devices, Vec::new()).await
    }

    /// The same, also with devices by their names in the Container Device Interface.
    pub async fn create_container_with_cdi_devices(
        &self,
        request: pb::CreateContainerRequest,
        devices: Vec<pb::Device>,
        cdi_devices: Vec<String>,
    ) -> Result<String> {
        if devices.is_empty() && cdi_devices.is_empty() {
            return self.create_container(request).await;
        }
        let pb::CreateContainerRequest { pod_sandbox_id, config, sandbox_config } = request;
        let cdi_devices = cdi_devices.into_iter().map(|name| CdiDevice { name }).collect();
        let config =
            [config.unwrap_or_default().encode_to_vec(), Devices { devices, cdi_devices }.encode_to_vec()]
                .concat();
        let mut request = tonic::Request::new(Request { pod_sandbox_id, config, sandbox_config });
        request.set_timeout(TIMEOUT);
        let mut client = Grpc::new(self.runtime.clone());
        client.ready().await.map_err(|error| tonic::Status::unavailable(error.to_string()))?;
        let path = PathAndQuery::from_static("/runtime.v1.RuntimeService/CreateContainer");
        let span = crate::traces::start("CreateContainer", &mut request);
        let began = std::time::Instant::now();
        let created = Box::pin(client.unary(request, path, ProstCodec::<Request, pb::Id>::default())).await;
        Ok(crate::metrics::record("create_container", began, span.end(created))?.into_inner().id)
    }
}
