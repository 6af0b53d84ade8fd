//! The EndpointSlice controller's work for the node's own pods, whose addresses change at a reboot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_kube::api::discovery::v1::{Endpoint, EndpointConditions, EndpointSlice};
use skiff_kube::core::{Pod, Service};
use skiff_kube::pod::is_terminal;
use skiff_kube::{Object, ObjectKey, conditions};

use super::cache::Cache;
use super::key::{Key, Target};

const SERVICE_NAME: &str = "kubernetes.io/service-name";
const HEADLESS: &str = "service.kubernetes.io/headless";

#[derive(PartialEq)]
pub(super) struct LocalPod {
    addresses: Vec<String>,
    is_ready: bool,
    is_deleting: bool,
}

pub(super) type LocalPods = BTreeMap<ObjectKey, LocalPod>;

pub(super) fn local_pods(pods: &[Arc<Pod>]) -> LocalPods {
    let local = |pod: &Arc<Pod>| {
        let status = pod.status.as_ref()?;
        // A status keeps the address of a dead sandbox, which another pod may have by now.
        let has_sandbox =
            !is_terminal(pod) && conditions::is_true(&status.conditions, "PodReadyToStartContainers");
        let addresses =
            status.pod_ips.iter().flatten().filter(|_| has_sandbox).map(|own| own.ip.clone()).collect();
        let is_ready = conditions::is_true(&status.conditions, "Ready");
        Some((pod.key(), LocalPod { addresses, is_ready, is_deleting: pod.is_deleting() }))
    };
    pods.iter().filter_map(local).collect()
}

fn service_of(slice: &EndpointSlice) -> ObjectKey {
    ObjectKey::new(slice.namespace(), slice.label(SERVICE_NAME).unwrap_or_default())
}

fn pod_of<'a>(pods: &'a LocalPods, endpoint: &Endpoint) -> Option<&'a LocalPod> {
    let target = endpoint.target_ref.as_ref().filter(|target| target.kind.as_deref() == Some("Pod"))?;
    pods.get(&ObjectKey::new(target.namespace.as_ref()?, target.name.as_ref()?))
}

/// The slices of a list, with the present addresses and readiness of local pods.
pub(super) fn slices(cache: &Cache, key: &Key, pods: &LocalPods) -> Vec<EndpointSlice> {
    let services = cache.decoded::<Service>(&Target::of::<Service>("", "").list());
    let always_ready: BTreeSet<ObjectKey> = services
        .filter(|service| {
            service.spec.as_ref().is_some_and(|spec| spec.publish_not_ready_addresses == Some(true))
        })
        .map(|service| service.key())
        .collect();
    let (mut slices, mut served_here) =
        (cache.decoded::<EndpointSlice>(key).collect::<Vec<_>>(), BTreeSet::new());
    for slice in &mut slices {
        let (service, is_v6) = (service_of(slice), slice.address_type == "IPv6");
        slice.endpoints.get_or_insert_default().retain_mut(|endpoint| {
            let Some(pod) = pod_of(pods, endpoint) else { return true };
            let Some(address) = pod.addresses.iter().find(|ip| ip.contains(':') == is_v6) else {
                return false;
            };
            let is_ready = pod.is_ready && !pod.is_deleting;
            if is_ready {
                served_here.insert((service.clone(), is_v6));
            }
            endpoint.addresses = vec![address.clone()];
            endpoint.conditions = Some(EndpointConditions {
                ready: Some(is_ready || always_ready.contains(&service)),
                serving: Some(pod.is_ready),
                terminating: Some(pod.is_deleting),
            });
            true
        });
    }
    // Remote endpoints from an earlier run may be long gone. The clients of a headless Service choose for themselves.
    for slice in slices.iter_mut().filter(|slice| !cache.is_live(key) && slice.label(HEADLESS).is_none()) {
        if served_here.contains(&(service_of(slice), slice.address_type == "IPv6")) {
            slice.endpoints.get_or_insert_default().retain(|endpoint| pod_of(pods, endpoint).is_some());
        }
    }
    slices
}
