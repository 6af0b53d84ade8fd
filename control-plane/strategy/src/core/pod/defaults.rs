//! The defaults of pods and pod templates.
//!
//! Upstream: `defaults.go` and `conversion.go` in `pkg/apis/core/v1`.

use skiff_kube::core::{
    Container, HTTPGetAction, Pod, PodIP, PodSpec, PodStatus, PodTemplateSpec, Probe, ResourceRequirements,
};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Quantity, ResourceList};

use super::quantities::{Side, aggregate, set_requirements_defaults, set_resource_list_defaults};
use super::resources::{is_huge_pages, is_pod_level};
use super::{containers, default_pull_policy};
use crate::core::volume;
use crate::prelude::*;

/// Kubelets before 1.8 ran the containers in these annotations, which admission does not see.
const INIT_CONTAINER_ANNOTATIONS: [&str; 4] = [
    "pod.alpha.kubernetes.io/init-containers",
    "pod.alpha.kubernetes.io/init-container-statuses",
    "pod.beta.kubernetes.io/init-containers",
    "pod.beta.kubernetes.io/init-container-statuses",
];

/// Sets the defaults of a pod template.
pub(crate) fn set_template_defaults(template: &mut PodTemplateSpec) {
    template.metadata.iter_mut().for_each(drop_init_container_annotations);
    set_spec_defaults(template.spec.get_or_insert_default());
}

/// Sets a template's defaults, and those that only a pod gets.
pub(super) fn set_pod_defaults(pod: &mut Pod) {
    drop_init_container_annotations(&mut pod.metadata);
    let spec = pod.spec.get_or_insert_default();
    let host_network = spec.host_network == Some(true);
    for container in containers::declared_mut(spec) {
        if let Some(ResourceRequirements { limits: Some(limits), requests, .. }) = &mut container.resources {
            add_missing(requests, limits.iter());
        }
        for port in container.ports.items_mut() {
            if host_network && port.host_port.is_none() && port.container_port != 0 {
                port.host_port = Some(port.container_port);
            }
        }
    }
    // An earlier release stored pods without these defaults, which could change their QoS class.
    let has_requests = spec.resources.as_ref().is_some_and(|resources| resources.requests.is_some());
    if has_requests || pod.status.as_ref().is_none_or(|status| status.qos_class.is_none()) {
        set_pod_level_resources(spec);
    }
    spec.enable_service_links.get_or_insert(true);
    if spec.termination_grace_period_seconds.is_some_and(i64::is_negative) {
        spec.termination_grace_period_seconds = Some(1);
    }
    set_spec_defaults(spec);
    pod.status.iter_mut().for_each(set_status_defaults);
}

fn drop_init_container_annotations(metadata: &mut ObjectMeta) {
    if let Some(annotations) = &mut metadata.annotations {
        annotations.retain(|key, _| !INIT_CONTAINER_ANNOTATIONS.contains(&key.as_str()));
    }
}

fn add_missing<'a>(list: &mut Option<ResourceList>, more: impl Iterator<Item = (&'a String, &'a Quantity)>) {
    for (name, quantity) in more {
        list.get_or_insert_default().entry(name.clone()).or_insert_with(|| quantity.clone());
    }
}

/// Hugepage limits default to the containers'. With any limit, requests default to the containers' requests, or
/// else to the limits.
fn set_pod_level_resources(spec: &mut PodSpec) {
    let requested = Side::Requests.of(&spec.resources).clone();
    if requested.is_empty() && Side::Limits.of(&spec.resources).is_empty() {
        return;
    }
    let [container_limits, container_requests] =
        [Side::Limits, Side::Requests].map(|side| aggregate(spec, side));
    let ResourceRequirements { limits, requests, .. } = spec.resources.get_or_insert_default();
    let huge_pages = container_limits.iter().filter(|(name, _)| is_huge_pages(name));
    add_missing(limits, huge_pages.filter(|(name, _)| !requested.contains_key(*name)));
    if let Some(limits) = limits {
        let pod_level = container_requests.iter().filter(|(name, _)| is_pod_level(name));
        add_missing(requests, pod_level.filter(|(name, _)| !is_huge_pages(name)));
        add_missing(requests, limits.iter().filter(|(name, _)| is_pod_level(name)));
    }
}

fn set_spec_defaults(spec: &mut PodSpec) {
    spec.dns_policy.default_to("ClusterFirst");
    spec.restart_policy.default_to("Always");
    spec.scheduler_name.default_to("default-scheduler");
    spec.security_context.get_or_insert_default();
    spec.termination_grace_period_seconds.get_or_insert(30);
    // `serviceAccount` is a deprecated alias.
    if spec.service_account_name.text().is_empty() {
        spec.service_account_name.clone_from(&spec.service_account);
    }
    spec.service_account.clone_from(&spec.service_account_name);
    spec.volumes.items_mut().iter_mut().for_each(volume::set_volume_defaults);
    containers::edit_all(spec, set_container_defaults);
    set_resource_list_defaults(&mut spec.overhead);
    set_requirements_defaults(&mut spec.resources);
}

fn set_container_defaults(container: &mut Container) {
    if container.image_pull_policy.text().is_empty() {
        container.image_pull_policy = Some(default_pull_policy(container.image.text()).to_owned());
    }
    container.termination_message_path.default_to("/dev/termination-log");
    container.termination_message_policy.default_to("File");
    container.ports.items_mut().iter_mut().for_each(|port| port.protocol.default_to("TCP"));
    for source in container.env.items_mut().iter_mut().filter_map(|variable| variable.value_from.as_mut()) {
        if let Some(selector) = &mut source.field_ref {
            selector.api_version.default_to("v1");
        }
        if let Some(selector) = &mut source.file_key_ref {
            selector.optional.get_or_insert(false);
        }
    }
    set_requirements_defaults(&mut container.resources);
    let probes =
        [&mut container.liveness_probe, &mut container.readiness_probe, &mut container.startup_probe];
    probes.into_iter().flatten().for_each(set_probe_defaults);
    let hooks = container.lifecycle.iter_mut().flat_map(|hooks| [&mut hooks.post_start, &mut hooks.pre_stop]);
    hooks.flatten().filter_map(|hook| hook.http_get.as_mut()).for_each(set_http_get_defaults);
}

fn set_probe_defaults(probe: &mut Probe) {
    probe.timeout_seconds.get_or_insert(1);
    probe.period_seconds.get_or_insert(10);
    probe.success_threshold.get_or_insert(1);
    probe.failure_threshold.get_or_insert(3);
    probe.http_get.iter_mut().for_each(set_http_get_defaults);
    if let Some(grpc) = &mut probe.grpc {
        grpc.service.get_or_insert_default();
    }
}

fn set_http_get_defaults(action: &mut HTTPGetAction) {
    action.path.default_to("/");
    action.scheme.default_to("HTTP");
}

fn set_status_defaults(status: &mut PodStatus) {
    // `podIP` is the first of `podIPs`, and wins where they differ: older clients patch only it.
    let first = status.pod_ips.items().first().map(|first| first.ip.clone());
    match status.pod_ip.text() {
        "" => status.pod_ip = first,
        ip if Some(ip) != first.as_deref() => status.pod_ips = Some(vec![PodIP { ip: ip.to_owned() }]),
        _ => {}
    }
    set_resource_list_defaults(&mut status.allocated_resources);
    set_requirements_defaults(&mut status.resources);
    for container in super::status::container_statuses_mut(status) {
        set_resource_list_defaults(&mut container.allocated_resources);
        set_requirements_defaults(&mut container.resources);
    }
}
