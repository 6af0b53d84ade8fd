//! The pod resources API, from which exporters and Multus learn the devices of containers.
//!
//! Upstream: `pkg/kubelet/apis/podresources`.

use std::sync::Arc;

use skiff_kube::core::Pod;
use skiff_kube::{Object, pod};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::pb::podresources::pod_resources_lister_server::{PodResourcesLister, PodResourcesListerServer};
use crate::pb::podresources::{
    AllocatableResponse, ClaimResource, ContainerDevices, ContainerResources, DynamicResource, Empty,
    GetRequest, GetResponse, ListResponse, PodResources,
};
use crate::state::State;
use crate::{ActivePods, Context, dra, grpc};

struct Lister {
    context: Arc<Context>,
    pods: ActivePods,
}

pub(crate) async fn serve(context: &Arc<Context>, pods: ActivePods) {
    let server = PodResourcesListerServer::new(Lister { context: context.clone(), pods });
    grpc::serve(context.config.root_dir.join("pod-resources"), Routes::new(server)).await;
}

fn device(state: &State, resource: &str, id: &str) -> ContainerDevices {
    let topology =
        state.resources.get(resource).and_then(|resource| resource.devices.get(id)?.topology.clone());
    ContainerDevices { resource_name: resource.to_owned(), ids: vec![id.to_owned()], topology }
}

fn container(state: &State, pod: &Pod, name: &str) -> ContainerResources {
    let mut container = ContainerResources { name: name.to_owned(), ..ContainerResources::default() };
    for allocation in state.allocations(pod.uid(), name) {
        container.devices.extend(allocation.ids.iter().map(|id| device(state, &allocation.resource, id)));
    }
    for used in dra::used_by(state, pod, name) {
        let devices = used.devices.into_iter().map(|(driver, device)| ClaimResource {
            cdi_devices: dra::cdi_devices(device),
            driver: driver.to_owned(),
            pool: device.pool.clone(),
            device: device.name.clone(),
            share_id: device.share_id.clone(),
        });
        let (name, namespace) = (used.claim.name.clone(), used.claim.namespace.clone());
        container.claims.push(DynamicResource { name, namespace, devices: devices.collect() });
    }
    container
}

impl Lister {
    fn describe(&self, pod: &Pod) -> PodResources {
        let (state, spec) = (self.context.state.lock(), pod::spec(pod));
        let sidecars = spec.init_containers.iter().flatten().filter(|init| pod::is_sidecar(init));
        let containers =
            sidecars.chain(&spec.containers).map(|spec| container(&state, pod, &spec.name)).collect();
        PodResources { name: pod.name().to_owned(), namespace: pod.namespace().to_owned(), containers }
    }
}

#[tonic::async_trait]
impl PodResourcesLister for Lister {
    async fn list(&self, _: Request<Empty>) -> Result<Response<ListResponse>, Status> {
        Ok(Response::new(ListResponse { pods: (self.pods)().iter().map(|pod| self.describe(pod)).collect() }))
    }

    async fn get_allocatable_resources(
        &self,
        _: Request<Empty>,
    ) -> Result<Response<AllocatableResponse>, Status> {
        let (state, mut devices) = (self.context.state.lock(), Vec::new());
        for (name, resource) in &state.resources {
            devices.extend(resource.healthy().map(|healthy| device(&state, name, &healthy.id)));
        }
        Ok(Response::new(AllocatableResponse { devices }))
    }

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<GetResponse>, Status> {
        let GetRequest { name, namespace } = request.into_inner();
        match (self.pods)().iter().find(|pod| pod.name() == name && pod.namespace() == namespace) {
            Some(pod) => Ok(Response::new(GetResponse { pod: Some(self.describe(pod)) })),
            None => Err(Status::not_found(format!("pod {name} in namespace {namespace} not found"))),
        }
    }
}
