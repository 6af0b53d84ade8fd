//! The containers of a pod, of all kinds.

use std::borrow::Cow;

use skiff_kube::Object;
use skiff_kube::core::{Container, ContainerPort, EphemeralContainer, ObjectReference, Pod};
use skiff_kube::pod::{containers, is_sidecar, spec};

/// One of a pod's containers, of whatever kind.
#[derive(Clone, Debug)]
pub(crate) struct PodContainer<'a> {
    pub(crate) spec: Cow<'a, Container>,
    pub(crate) role: Role,
    /// The container whose processes an ephemeral one sees.
    pub(crate) target: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Init,
    Sidecar,
    Regular,
    Ephemeral,
}

/// All containers of a pod: init containers and sidecars in their order, then regular, then ephemeral ones.
pub(crate) fn members(pod: &Pod) -> Vec<PodContainer<'_>> {
    let spec = spec(pod);
    let of = |spec, role| PodContainer { spec: Cow::Borrowed(spec), role, target: None };
    let init = spec
        .init_containers
        .iter()
        .flatten()
        .map(|c| of(c, if is_sidecar(c) { Role::Sidecar } else { Role::Init }));
    let ephemeral = spec.ephemeral_containers.iter().flatten().map(PodContainer::ephemeral);
    init.chain(spec.containers.iter().map(|container| of(container, Role::Regular)))
        .chain(ephemeral)
        .collect()
}

impl PodContainer<'_> {
    fn ephemeral(container: &EphemeralContainer) -> Self {
        let c = container.clone();
        // The API refuses probes, hooks, ports and resources on it.
        let spec = Container {
            name: c.name,
            image: c.image,
            image_pull_policy: c.image_pull_policy,
            command: c.command,
            args: c.args,
            working_dir: c.working_dir,
            env: c.env,
            env_from: c.env_from,
            volume_mounts: c.volume_mounts,
            volume_devices: c.volume_devices,
            security_context: c.security_context,
            termination_message_path: c.termination_message_path,
            termination_message_policy: c.termination_message_policy,
            stdin: c.stdin,
            stdin_once: c.stdin_once,
            tty: c.tty,
            ..Container::default()
        };
        PodContainer { spec: Cow::Owned(spec), role: Role::Ephemeral, target: c.target_container_name }
    }

    pub(crate) fn name(&self) -> &str {
        &self.spec.name
    }

    pub(crate) fn image(&self) -> &str {
        self.spec.image.as_deref().unwrap_or_default()
    }

    pub(crate) fn is_init(&self) -> bool {
        matches!(self.role, Role::Init | Role::Sidecar)
    }

    /// What its events refer to.
    pub(crate) fn reference(&self, pod: &Pod) -> ObjectReference {
        let list = match self.role {
            Role::Init | Role::Sidecar => "initContainers",
            Role::Regular => "containers",
            Role::Ephemeral => "ephemeralContainers",
        };
        ObjectReference { field_path: Some(format!("spec.{list}{{{}}}", self.name())), ..pod.reference() }
    }
}

pub(crate) fn host_ports(pod: &Pod) -> impl Iterator<Item = &ContainerPort> {
    containers(pod)
        .flat_map(|container| container.ports.iter().flatten())
        .filter(|port| port.host_port.unwrap_or(0) > 0)
}
