//! Types that hold a part of an object, so that an informer neither decodes nor keeps the rest. Upstream strips objects
//! after decoding them, with a `cache.TransformFunc`.

use serde::Deserialize;

use crate::core::{Container, ContainerPort, Pod, PodSpec, PodStatus};
use crate::meta::ObjectMeta;

/// Implements `Resource` and `Metadata` for a struct with a field `metadata` that stands for objects of a kind.
#[macro_export]
macro_rules! projection {
    ($part:ty, $kind:ty) => {
        impl $crate::Resource for $part {
            const API_VERSION: &'static str = <$kind as $crate::Resource>::API_VERSION;
            const GROUP: &'static str = <$kind as $crate::Resource>::GROUP;
            const KIND: &'static str = <$kind as $crate::Resource>::KIND;
            const VERSION: &'static str = <$kind as $crate::Resource>::VERSION;
            const URL_PATH_SEGMENT: &'static str = <$kind as $crate::Resource>::URL_PATH_SEGMENT;
            type Scope = <$kind as $crate::Resource>::Scope;
        }

        $crate::impl_metadata!($part);
    };
}

/// Decodes a pod's metadata and status, and of its spec, which can be long, only `nodeName`, `hostNetwork`, and the
/// `ports` and `restartPolicy` of the containers that have ports.
pub fn decode_pod_network(json: &[u8]) -> Result<Pod, serde_json::Error> {
    let PartialPod { metadata, spec, status } = crate::decode(json)?;
    let spec = spec.map(|spec| PodSpec {
        node_name: spec.node_name,
        host_network: spec.host_network,
        init_containers: Some(with_ports(spec.init_containers)),
        containers: with_ports(spec.containers),
        ..PodSpec::default()
    });
    Ok(Pod { metadata, spec, status })
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PartialPod {
    metadata: ObjectMeta,
    spec: Option<PartialSpec>,
    status: Option<PodStatus>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartialSpec {
    node_name: Option<String>,
    host_network: Option<bool>,
    init_containers: Option<Vec<PartialContainer>>,
    containers: Option<Vec<PartialContainer>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartialContainer {
    ports: Option<Vec<ContainerPort>>,
    restart_policy: Option<String>,
}

fn with_ports(containers: Option<Vec<PartialContainer>>) -> Vec<Container> {
    let containers = containers.into_iter().flatten().filter(|container| container.ports.is_some());
    containers
        .map(|PartialContainer { ports, restart_policy }| Container {
            ports,
            restart_policy,
            ..Container::default()
        })
        .collect()
}
