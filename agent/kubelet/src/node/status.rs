//! The kubelet's part of the Node's status. Upstream: `pkg/kubelet/nodestatus`.

use skiff_cri::pb;
use skiff_kube::core::{
    ContainerImage, DaemonEndpoint, Node, NodeAddress, NodeCondition, NodeDaemonEndpoints, NodeFeatures,
    NodeRuntimeHandler, NodeRuntimeHandlerFeatures, NodeStatus, NodeSystemInfo,
};
use skiff_kube::{ResourceList, now, quantity};

use super::cloud_provider;
use crate::Config;
use crate::context::Context;

/// Of each image that is listed.
const MAX_NAMES: usize = 5;
/// Without these, the API server refuses to resize a pod's own resources or its init containers.
const DECLARED_FEATURES: [&str; 3] = [
    "InPlacePodLevelResourcesVerticalScaling",
    "InPlacePodVerticalScalingInitContainers",
    "RestartAllContainersOnContainerExits",
];

/// Sets what the kubelet knows, and keeps what others wrote. `images` is `None` where they are not known.
pub(super) fn fill(
    context: &Context,
    status: &mut NodeStatus,
    images: Option<Vec<pb::Image>>,
    heartbeat: bool,
) {
    let runtime = context.runtime.borrow().clone();
    if !cloud_provider::is_external(&context.config) || status.addresses.as_ref().is_none_or(Vec::is_empty) {
        status.addresses = Some(addresses(&context.config));
    }
    let endpoint = DaemonEndpoint { port: context.config.port.into() };
    status.daemon_endpoints = Some(NodeDaemonEndpoints { kubelet_endpoint: Some(endpoint) });
    status.declared_features = Some(DECLARED_FEATURES.map(str::to_owned).into());
    status.node_info = Some(NodeSystemInfo {
        container_runtime_version: runtime.version.clone(),
        ..context.machine.info.clone()
    });

    let capacity = status.capacity.get_or_insert_default();
    set(capacity, &context.machine.capacity);
    let (devices, healthy_devices) = crate::devices::amounts(context);
    set(capacity, &devices);
    // Extended resources, which others patch into the capacity, are allocatable in whole.
    let mut free = capacity.clone();
    free.extend(context.machine.allocatable.clone());
    free.extend(healthy_devices);
    let allocatable = status.allocatable.get_or_insert_default();
    allocatable.retain(|name, _| free.contains_key(name));
    set(allocatable, &free);

    let handlers = runtime.handlers.iter().map(|handler| NodeRuntimeHandler {
        name: Some(handler.name.clone()),
        features: handler.features.map(|features| NodeRuntimeHandlerFeatures {
            recursive_read_only_mounts: Some(features.recursive_read_only_mounts),
            user_namespaces: Some(features.user_namespaces),
        }),
    });
    status.runtime_handlers = (!runtime.handlers.is_empty()).then(|| handlers.collect());
    status.features = runtime.features.map(|features| NodeFeatures {
        supplemental_groups_policy: Some(features.supplemental_groups_policy),
    });
    status.volumes_in_use = Some(context.csi.volumes_in_use()).filter(|volumes| !volumes.is_empty());
    if let Some(images) = images {
        let count = context.config.node_status_max_images.try_into().unwrap_or(usize::MAX);
        status.images = Some(largest(images, count)).filter(|images| !images.is_empty());
    }

    let pressure = *context.pressure.borrow();
    let shutdown = context.shutting_down.borrow().then(|| "node is shutting down".to_owned());
    let problems: Vec<&str> = [&runtime.problem, &runtime.network_problem, &shutdown]
        .into_iter()
        .flatten()
        .map(String::as_str)
        .collect();
    let problems = problems.join(", ");
    let conditions = status.conditions.get_or_insert_default();
    for (kind, holds, if_true, if_false) in [
        (
            "MemoryPressure",
            pressure.memory,
            ("KubeletHasInsufficientMemory", "kubelet has insufficient memory available"),
            ("KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
        ),
        (
            "DiskPressure",
            pressure.disk,
            ("KubeletHasDiskPressure", "kubelet has disk pressure"),
            ("KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        ),
        (
            "PIDPressure",
            pressure.pids,
            ("KubeletHasInsufficientPID", "kubelet has insufficient PID available"),
            ("KubeletHasSufficientPID", "kubelet has sufficient PID available"),
        ),
        (
            "Ready",
            problems.is_empty(),
            ("KubeletReady", "kubelet is posting ready status"),
            ("KubeletNotReady", &problems),
        ),
    ] {
        set_condition(conditions, kind, holds, if holds { if_true } else { if_false }, heartbeat);
    }
}

/// Leaves the spelling of an amount that is the same.
fn set(list: &mut ResourceList, amounts: &ResourceList) {
    for (name, amount) in amounts {
        if list.get(name).map(quantity::nanos) != Some(quantity::nanos(amount)) {
            list.insert(name.clone(), amount.clone());
        }
    }
}

fn set_condition(
    conditions: &mut Vec<NodeCondition>,
    kind: &str,
    holds: bool,
    why: (&str, &str),
    heartbeat: bool,
) {
    let at = conditions.iter().position(|condition| condition.type_ == kind).unwrap_or_else(|| {
        conditions.push(NodeCondition { type_: kind.to_owned(), ..NodeCondition::default() });
        conditions.len() - 1
    });
    let (condition, status) = (&mut conditions[at], if holds { "True" } else { "False" });
    if heartbeat || condition.status != status {
        condition.last_heartbeat_time = Some(now());
    }
    if condition.status != status {
        condition.last_transition_time = Some(now());
        condition.status = status.to_owned();
    }
    (condition.reason, condition.message) = (Some(why.0.to_owned()), Some(why.1.to_owned()));
}

fn addresses(config: &Config) -> Vec<NodeAddress> {
    let of = |kind: &'static str| move |address: String| NodeAddress { type_: kind.to_owned(), address };
    let mut seen = std::collections::HashSet::new();
    (config.node_ips.iter().map(ToString::to_string).map(of("InternalIP")))
        .chain(config.external_ips.iter().map(ToString::to_string).map(of("ExternalIP")))
        .chain(config.internal_dns.iter().cloned().map(of("InternalDNS")))
        .chain(config.external_dns.iter().cloned().map(of("ExternalDNS")))
        .chain([of("Hostname")(config.node_name.clone())])
        // The API server refuses a status that repeats an address.
        .filter(|address| seen.insert((address.type_.clone(), address.address.clone())))
        .collect()
}

fn largest(mut images: Vec<pb::Image>, count: usize) -> Vec<ContainerImage> {
    images.sort_by(|a, b| b.size.cmp(&a.size).then_with(|| a.id.cmp(&b.id)));
    let listed = images.into_iter().take(count).map(|mut image| {
        image.repo_digests.sort();
        image.repo_tags.sort();
        let names = image.repo_digests.into_iter().chain(image.repo_tags).take(MAX_NAMES).collect();
        ContainerImage { names: Some(names), size_bytes: Some(image.size.cast_signed()) }
    });
    listed.collect()
}

/// Records an event for each condition that has flipped, and for a reboot.
pub(super) fn record_changes(context: &Context, old: &Node, new: &Node) {
    let (Some(old), Some(new)) = (&old.status, &new.status) else { return };
    let (reference, name) = (context.node_reference(), &context.config.node_name);
    for condition in new.conditions.iter().flatten() {
        let same =
            |before: &NodeCondition| before.type_ == condition.type_ && before.status == condition.status;
        if !old.conditions.iter().flatten().any(same) {
            let reason = condition.reason.as_deref().unwrap_or_default().replacen("Kubelet", "Node", 1);
            tracing::info!(
                condition = condition.type_,
                status = condition.status,
                detail = condition.message,
                "node condition changed"
            );
            context.recorder.normal(&reference, &reason, format!("Node {name} status is now: {reason}"));
        }
    }
    let boot_id = &context.machine.info.boot_id;
    if old.node_info.as_ref().is_some_and(|info| !info.boot_id.is_empty() && info.boot_id != *boot_id) {
        context.recorder.warning(
            &reference,
            "Rebooted",
            format!("Node {name} has been rebooted, boot id: {boot_id}"),
        );
    }
}
