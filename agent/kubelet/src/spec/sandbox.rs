//! The configuration of a pod's sandbox. Upstream: `pkg/kubelet/kuberuntime/kuberuntime_sandbox.go`.

use std::collections::BTreeMap;
use std::sync::Arc;

use skiff_cri::{labels, pb};
use skiff_kube::api::node::v1::RuntimeClass;
use skiff_kube::core::{ContainerPort, Pod};
use skiff_kube::pod::spec;
use skiff_kube::{Api, Object};

use super::{SpecError, dns, hosts, is_host_network, metadata, resources, security};
use crate::context::Context;
use crate::job::blocking;
use crate::logs;
use crate::state::host_ports;
use crate::sysctl;

/// The labels by which the runtime's objects are known as a pod's.
pub(super) fn identity(pod: &Pod) -> BTreeMap<String, String> {
    let labels = [
        (labels::POD_NAME, pod.name()),
        (labels::POD_NAMESPACE, pod.namespace()),
        (labels::POD_UID, pod.uid()),
    ];
    labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

/// The runtime handler of the pod's RuntimeClass; empty for the default.
pub(crate) async fn handler(context: &Context, pod: &Pod) -> Result<String, SpecError> {
    let Some(name) = spec(pod).runtime_class_name.as_ref().filter(|name| !name.is_empty()) else {
        return Ok(String::new());
    };
    let class = Api::<RuntimeClass>::all(&context.client).get(name).await;
    class.map(|class| class.handler).map_err(|error| SpecError::RuntimeClass(name.clone(), error))
}

/// The mapping of ids that a sandbox's configuration has.
pub(super) fn user_mapping(sandbox: &pb::PodSandboxConfig) -> Option<pb::IdMapping> {
    let namespaces = sandbox.linux.as_ref()?.security_context.as_ref()?.namespace_options.as_ref()?;
    namespaces.userns_options.as_ref()?.uids.first().copied()
}

/// The runtime wants it for the sandbox, and again with each container and pull.
pub(crate) async fn config(
    context: &Arc<Context>,
    pod: &Pod,
    attempt: u32,
    handler: &str,
) -> Result<pb::PodSandboxConfig, SpecError> {
    let (config, host_network) = (&context.config, is_host_network(pod));
    let own_users = spec(pod).host_users == Some(false);
    // An older runtime would silently run the pod as the host's root.
    if own_users && !context.runtime.borrow().handler_features(handler).user_namespaces {
        return Err(SpecError::Runtime("user namespaces"));
    }
    let (shared, uid) = (context.clone(), pod.uid().to_owned());
    let (node_dns, user) = blocking(move || {
        let user = own_users.then(|| shared.user_namespaces.allocate(&shared.config, &uid)).transpose();
        let user = user.map_err(|error| SpecError::File(shared.config.pod_dir(&uid), error))?;
        Ok::<_, SpecError>((dns::of_node(&shared.config, host_network)?, user))
    })
    .await?;
    let (dns, cut) = dns::of_pod(config, pod, node_dns);
    if cut {
        let (servers, searches) = (dns.servers.join(" "), dns.searches.join(" "));
        let message = format!(
            "Resolver limits were exceeded; applied are the nameservers {servers} and the search line {searches}"
        );
        context.recorder.warning(&pod.reference(), "DNSConfigForming", message);
    }
    let sysctls = spec(pod).security_context.iter().flat_map(|context| context.sysctls.iter().flatten());
    sysctls.clone().try_for_each(|sysctl| super::paths::check("a sysctl's value", &sysctl.value))?;
    let [resources, overhead] = resources::of_sandbox(config, pod);
    Ok(pb::PodSandboxConfig {
        metadata: Some(pb::PodSandboxMetadata {
            name: pod.name().to_owned(),
            namespace: pod.namespace().to_owned(),
            uid: pod.uid().to_owned(),
            attempt,
        }),
        hostname: if host_network { String::new() } else { hosts::hostname(pod, &config.cluster_domain)? },
        log_directory: logs::pod_dir(config, pod).to_string_lossy().into_owned(),
        dns_config: Some(dns),
        port_mappings: host_ports(pod).map(port_mapping).collect(),
        labels: metadata::labels(context, pod).into_iter().chain(identity(pod)).collect(),
        annotations: metadata::annotations(context, pod, handler),
        linux: Some(pb::LinuxPodSandboxConfig {
            cgroup_parent: context.cgroups.pod_parent(resources::class(pod), pod.uid()),
            security_context: Some(security::of_sandbox(pod, user)),
            sysctls: sysctls.map(|sysctl| (sysctl::normalize(&sysctl.name), sysctl.value.clone())).collect(),
            overhead: Some(overhead),
            resources: Some(resources),
        }),
    })
}

fn port_mapping(port: &ContainerPort) -> pb::PortMapping {
    pb::PortMapping {
        protocol: port
            .protocol
            .as_deref()
            .and_then(pb::Protocol::from_str_name)
            .unwrap_or(pb::Protocol::Tcp)
            .into(),
        container_port: port.container_port,
        host_port: port.host_port.unwrap_or(0),
        host_ip: port.host_ip.clone().unwrap_or_default(),
    }
}
