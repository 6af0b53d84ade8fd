//! The gRPC services: they record each call, and apply the faults.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use super::volumes::Volumes;
use super::{Call, Fault, Method, State, pb};

type Answer<T = pb::Empty> = Result<Response<T>, Status>;

#[derive(Clone)]
pub(super) struct Service(pub(super) Arc<Inner>);

pub(super) struct Inner {
    pub(super) name: String,
    pub(super) endpoint: String,
    pub(super) capabilities: Vec<pb::Capability>,
    pub(super) state: Mutex<State>,
    pub(super) faults: watch::Sender<Vec<(Method, String, Fault)>>,
    pub(super) volumes: Mutex<Volumes>,
}

/// A call under way. It ends with its caller too.
struct Pending<'a>(&'a Inner, &'a Call);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.state.lock().pending.remove(&self.1.volume);
    }
}

impl Pending<'_> {
    fn fault(&self, faults: &[(Method, String, Fault)]) -> Option<Fault> {
        let mut faults = faults.iter();
        faults
            .find(|(method, volume, _)| *method == self.1.method && *volume == self.1.volume)
            .map(|found| found.2)
    }

    async fn hang_if(&self, fault: Fault) {
        if self.fault(&self.0.faults.borrow()) == Some(fault) {
            self.0.state.lock().pending.insert(self.1.volume.clone(), true);
            let _ = self.0.faults.subscribe().wait_for(|faults| self.fault(faults) != Some(fault)).await;
        }
    }
}

impl Service {
    async fn serve(&self, call: Call) -> Answer {
        let violation = |cause: String| {
            self.0.state.lock().violations.push(format!("{:?} of {}: {cause}", call.method, call.volume));
            Status::failed_precondition(cause)
        };
        self.0.state.lock().calls.push(call.clone());
        let overlaps = self.0.state.lock().pending.insert(call.volume.clone(), false).is_some();
        if overlaps {
            return Err(violation("another call is under way".to_owned()));
        }
        let pending = Pending(&self.0, &call);
        if let Some(Fault::Fail(code)) = pending.fault(&self.0.faults.borrow()) {
            return Err(Status::new(code, format!("refused with {:?}", call.secrets)));
        }
        pending.hang_if(Fault::HangBefore).await;
        // It blocks, so that a caller that dies cannot interrupt it.
        self.0.volumes.lock().apply(&call).map_err(violation)?;
        pending.hang_if(Fault::HangAfter).await;
        Ok(Response::new(pb::Empty {}))
    }
}

#[tonic::async_trait]
impl pb::registration_server::Registration for Service {
    async fn get_info(&self, _: Request<pb::InfoRequest>) -> Answer<pb::PluginInfo> {
        Ok(Response::new(pb::PluginInfo {
            r#type: "CSIPlugin".to_owned(),
            name: self.0.name.clone(),
            endpoint: self.0.endpoint.clone(),
            supported_versions: vec![self.0.state.lock().identity.version.to_owned()],
        }))
    }

    async fn notify_registration_status(
        &self,
        request: Request<pb::RegistrationStatus>,
    ) -> Answer<pb::RegistrationStatusResponse> {
        self.0.state.lock().statuses.push(request.into_inner());
        Ok(Response::new(pb::RegistrationStatusResponse {}))
    }
}

#[tonic::async_trait]
impl pb::node_server::Node for Service {
    async fn node_get_info(&self, _: Request<pb::Empty>) -> Answer<pb::NodeGetInfoResponse> {
        let identity = self.0.state.lock().identity.clone();
        Ok(Response::new(pb::NodeGetInfoResponse {
            node_id: identity.node_id,
            max_volumes_per_node: identity.max_volumes,
            accessible_topology: Some(pb::Topology { segments: identity.topology }),
        }))
    }

    async fn node_get_capabilities(&self, _: Request<pb::Empty>) -> Answer<pb::NodeGetCapabilitiesResponse> {
        let listed =
            |one: &pb::Capability| pb::NodeServiceCapability { rpc: Some(pb::Rpc { r#type: (*one).into() }) };
        let capabilities = self.0.capabilities.iter().map(listed).collect();
        Ok(Response::new(pb::NodeGetCapabilitiesResponse { capabilities }))
    }

    async fn node_stage_volume(&self, request: Request<pb::NodeStageVolumeRequest>) -> Answer {
        let request = request.into_inner();
        let call = Call {
            method: Method::Stage,
            volume: request.volume_id,
            staging: request.staging_target_path,
            capability: request.volume_capability.unwrap_or_default(),
            publish_context: request.publish_context,
            volume_context: request.volume_context,
            secrets: request.secrets,
            ..Call::default()
        };
        self.serve(call).await
    }

    async fn node_unstage_volume(&self, request: Request<pb::NodeUnstageVolumeRequest>) -> Answer {
        let pb::NodeUnstageVolumeRequest { volume_id: volume, staging_target_path: staging } =
            request.into_inner();
        self.serve(Call { method: Method::Unstage, volume, staging, ..Call::default() }).await
    }

    async fn node_publish_volume(&self, request: Request<pb::NodePublishVolumeRequest>) -> Answer {
        let request = request.into_inner();
        let call = Call {
            method: Method::Publish,
            volume: request.volume_id,
            staging: request.staging_target_path,
            target: request.target_path,
            capability: request.volume_capability.unwrap_or_default(),
            read_only: request.readonly,
            publish_context: request.publish_context,
            volume_context: request.volume_context,
            secrets: request.secrets,
            ..Call::default()
        };
        self.serve(call).await
    }

    async fn node_unpublish_volume(&self, request: Request<pb::NodeUnpublishVolumeRequest>) -> Answer {
        let pb::NodeUnpublishVolumeRequest { volume_id: volume, target_path: target } = request.into_inner();
        self.serve(Call { method: Method::Unpublish, volume, target, ..Call::default() }).await
    }

    async fn node_expand_volume(&self, request: Request<pb::NodeExpandVolumeRequest>) -> Answer {
        let request = request.into_inner();
        let call = Call {
            method: Method::Expand,
            volume: request.volume_id,
            staging: request.staging_target_path,
            target: request.volume_path,
            bytes: request.capacity_range.unwrap_or_default().required_bytes,
            secrets: request.secrets,
            ..Call::default()
        };
        self.serve(call).await
    }

    async fn node_get_volume_stats(
        &self,
        request: Request<pb::NodeGetVolumeStatsRequest>,
    ) -> Answer<pb::NodeGetVolumeStatsResponse> {
        let usage =
            self.0.volumes.lock().usage(&request.into_inner().volume_path).map_err(Status::not_found)?;
        Ok(Response::new(pb::NodeGetVolumeStatsResponse { usage: vec![usage] }))
    }
}
