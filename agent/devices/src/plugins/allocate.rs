//! Assigns the devices of plugins to containers. Upstream: `allocateContainerResources` and `devicesToAllocate`.

use std::collections::BTreeSet;

use skiff_kube::core::Pod;
use skiff_kube::{Object, pod, quantity, resourceclaim};

use super::{Plugin, Resource};
use crate::pb::v1beta1::{ContainerPreferenceRequest, DeviceIds, DeviceIdsByContainer, PreferenceRequest};
use crate::state::{Allocation, State};
use crate::{Context, Error, grpc};

/// What one container asks of one plugin.
pub(crate) struct Request<'a> {
    pod_uid: &'a str,
    pub(super) container: &'a str,
    pub(super) resource: &'a str,
    pub(super) count: usize,
    pub(super) is_reusable: bool,
}

/// In the order in which the containers start.
pub(crate) fn requests<'a>(state: &State, pod: &'a Pod) -> Vec<Request<'a>> {
    all_requests(pod, |resource| state.resources.contains_key(resource))
}

pub(super) fn all_requests(pod: &Pod, is_wanted: impl Fn(&str) -> bool) -> Vec<Request<'_>> {
    let init_containers = pod::spec(pod).init_containers.as_ref().map_or(0, Vec::len);
    let mut requests = Vec::new();
    for (index, container) in pod::containers(pod).enumerate() {
        for (resource, amount) in container.resources.iter().flat_map(|all| all.limits.iter().flatten()) {
            if is_wanted(resource)
                && !resourceclaim::backs_extended_resource(pod, resource)
                && let Ok(count @ 1..) = usize::try_from(quantity::value(amount))
            {
                let is_reusable = index < init_containers && !pod::is_sidecar(container);
                requests.push(Request {
                    pod_uid: pod.uid(),
                    container: &container.name,
                    resource,
                    count,
                    is_reusable,
                });
            }
        }
    }
    requests
}

fn plugin(context: &Context, resource: &str) -> Result<Plugin, Error> {
    let plugin = context.state.lock().resources.get(resource).and_then(|resource| resource.plugin.clone());
    plugin.ok_or_else(|| Error::NoPlugin(resource.to_owned()))
}

impl Request<'_> {
    fn is_for(&self, allocation: &Allocation) -> bool {
        allocation.container == self.container && allocation.resource == self.resource
    }

    fn is_done(&self, state: &State) -> bool {
        let own = state.allocations(self.pod_uid, self.container);
        own.iter().any(|allocation| self.is_for(allocation) && allocation.options.is_some())
    }

    /// The healthy devices that it must take, and those that are free. It must take those that it had before a reboot
    /// and those of its init containers, since the scheduler has counted them once.
    fn candidates(&self, state: &State) -> Result<(Vec<String>, BTreeSet<String>), Error> {
        let healthy = state.resources.get(self.resource).into_iter().flat_map(Resource::healthy);
        let mut free: BTreeSet<String> = healthy.map(|device| device.id.clone()).collect();
        let (mut own, mut reusable, mut taken) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (uid, pod) in &state.pods {
            for allocation in pod.allocations.iter().filter(|allocation| allocation.resource == self.resource)
            {
                let ids = allocation.ids.iter().cloned();
                match uid == self.pod_uid {
                    true if self.is_for(allocation) => own.extend(ids),
                    true if allocation.is_reusable => reusable.extend(ids),
                    _ => taken.extend(ids),
                }
            }
        }
        own.extend(reusable.into_iter().filter(|id: &String| !taken.contains(id)));
        own.retain(|id: &String| free.remove(id));
        own.truncate(self.count);
        free.retain(|id| !taken.contains(id));
        let available = own.len() + free.len();
        if available < self.count {
            return Err(Error::Unavailable {
                resource: self.resource.to_owned(),
                requested: self.count,
                available,
            });
        }
        Ok((own, free))
    }

    /// Chooses its devices, so that no other pod gets them during the call to Allocate.
    fn reserve(
        &self,
        state: &mut State,
        preferred: Vec<String>,
        needs_pre_start: bool,
    ) -> Result<Vec<String>, Error> {
        let (mut ids, mut free) = self.candidates(state)?;
        ids.extend(preferred.into_iter().filter(|id| free.remove(id)));
        ids.extend(free);
        ids.truncate(self.count);
        let allocations = &mut state.pods.entry(self.pod_uid.to_owned()).or_default().allocations;
        allocations.retain(|allocation| !self.is_for(allocation));
        allocations.push(Allocation {
            container: self.container.to_owned(),
            resource: self.resource.to_owned(),
            ids: ids.clone(),
            is_reusable: self.is_reusable,
            needs_pre_start,
            options: None,
        });
        Ok(ids)
    }

    async fn allocate(&self, context: &Context) -> Result<(), Error> {
        let Plugin { mut client, options } = plugin(context, self.resource)?;
        let (must_include, free) = self.candidates(&context.state.lock())?;
        let mut preferred = Vec::new();
        if options.get_preferred_allocation_available && must_include.len() < self.count {
            let available = must_include.iter().cloned().chain(free).collect();
            let size = self.count.try_into().unwrap_or(i32::MAX);
            let containers = vec![ContainerPreferenceRequest { available, must_include, size }];
            let call = client.get_preferred_allocation(PreferenceRequest { containers });
            let response = grpc::call("GetPreferredAllocation", self.resource, call).await?;
            preferred = response.containers.into_iter().next().unwrap_or_default().ids;
        }
        let ids = self.reserve(&mut context.state.lock(), preferred, options.pre_start_required)?;
        let call = client.allocate(DeviceIdsByContainer { containers: vec![DeviceIds { ids }] });
        let response = grpc::call("Allocate", self.resource, call).await?.containers.into_iter().next();
        let response = response
            .ok_or_else(|| Error::call("Allocate", self.resource, "the response has no container"))?;
        let mut state = context.state.lock();
        let allocations = &mut state.pods.entry(self.pod_uid.to_owned()).or_default().allocations;
        if let Some(allocation) = allocations.iter_mut().find(|allocation| self.is_for(allocation)) {
            allocation.options = Some(response);
        }
        Ok(())
    }
}

pub(crate) async fn allocate(context: &Context, pod: &Pod) -> Result<(), Error> {
    let mut pending = requests(&context.state.lock(), pod);
    pending.retain(|request| !request.is_done(&context.state.lock()));
    for request in pending {
        request.allocate(context).await?;
    }
    Ok(())
}

pub(crate) async fn pre_start(context: &Context, pod_uid: &str, container: &str) -> Result<(), Error> {
    let own: Vec<Allocation> =
        context.state.lock().allocations(pod_uid, container).into_iter().cloned().collect();
    for Allocation { resource, ids, needs_pre_start, .. } in own {
        if needs_pre_start {
            let mut client = plugin(context, &resource)?.client;
            grpc::call("PreStartContainer", &resource, client.pre_start_container(DeviceIds { ids })).await?;
        }
    }
    Ok(())
}
