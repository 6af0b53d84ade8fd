//! The warnings about a valid pod or template.
//!
//! Upstream: `warnings.go` in `pkg/api/pod`.

use std::collections::{HashMap, HashSet};

use skiff_kube::ResourceList;
use skiff_kube::core::{Container, ContainerPort, Pod, PodSpec, PodTemplateSpec};
use skiff_kube::meta::ObjectMeta;

use super::annotations::{self, APP_ARMOR_PREFIX, SECCOMP_POD, SECCOMP_PREFIX};
use super::quantities::{Side, is_fractional};
use super::{containers, os, spec_of, template_parts};
use crate::core::{scheduling, volume};
use crate::prelude::*;

const SYSCTLS: &str = r#"non-functional in v1.11+; use the "sysctls" field instead"#;
const SECCOMP: &str = r#"non-functional in v1.27+; use the "seccompProfile" field instead"#;
const APP_ARMOR: &str = r#"deprecated since v1.30; use the "appArmorProfile" field instead"#;
const REMOVED_ANNOTATIONS: [(&str, &str); 3] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        r#"non-functional in v1.16+; use the "priorityClassName" field instead"#,
    ),
    ("security.alpha.kubernetes.io/sysctls", SYSCTLS),
    ("security.alpha.kubernetes.io/unsafe-sysctls", SYSCTLS),
];
/// A port is compared with at most so many earlier ones of the same number, which keeps the work linear.
const MAX_COMPARED_PORTS: usize = 8;

/// The warnings about AppArmor annotations, before they are copied to the fields.
pub(super) fn app_armor_warnings(pod: &Pod) -> Vec<String> {
    let mut warnings = Warnings::new(&pod.metadata, &Path::default());
    if !os::is_windows(spec_of(pod)) {
        warnings.app_armor(spec_of(pod));
    }
    warnings.all
}

/// The other warnings about a new pod.
pub(super) fn pod_warnings(pod: &Pod) -> Vec<String> {
    let (mut warnings, spec) = (Warnings::new(&pod.metadata, &Path::default()), spec_of(pod));
    let problems = validation::dns1123_label(pod.metadata.name.text());
    if !problems.is_empty() {
        let risk = "this is used in the Pod's hostname, which can result in surprising behavior";
        warnings
            .all
            .push(format!("metadata.name: {risk}; a DNS label is recommended: [{}]", problems.join(" ")));
    }
    warnings.spec(spec, &Path::new("spec"));
    warnings.all
}

/// Upstream: `GetWarningsForPodTemplate`.
pub(crate) fn template_warnings(
    template: &PodTemplateSpec,
    _old: Option<&PodTemplateSpec>,
    path: &Path,
) -> Vec<String> {
    let (metadata, spec) = template_parts(template);
    let mut warnings = Warnings::new(metadata, path);
    warnings.spec(spec, &path.child("spec"));
    warnings.app_armor(spec);
    warnings.all
}

struct Warnings<'a> {
    metadata: &'a ObjectMeta,
    annotations_path: Path,
    all: Vec<String>,
}

impl<'a> Warnings<'a> {
    fn new(metadata: &'a ObjectMeta, owner: &Path) -> Self {
        Warnings { metadata, annotations_path: owner.child("metadata.annotations"), all: Vec::new() }
    }

    fn add(&mut self, path: &Path, message: impl std::fmt::Display) {
        self.all.push(format!("{path}: {message}"));
    }

    fn if_annotated(&mut self, key: &str, message: &str) {
        if annotations::get(self.metadata, key).is_some() {
            self.add(&self.annotations_path.key(key), message);
        }
    }

    /// An annotation that only repeats the container's or the pod's profile is harmless.
    fn app_armor(&mut self, spec: &PodSpec) {
        for container in
            containers::declared(spec).filter(|own| annotations::container_app_armor(own).is_none())
        {
            let key = [APP_ARMOR_PREFIX, &container.name].concat();
            let field = annotations::get(self.metadata, &key).and_then(annotations::app_armor_field);
            if field.is_none() || field.as_ref() != annotations::pod_app_armor(spec) {
                self.if_annotated(&key, APP_ARMOR);
            }
        }
    }

    fn spec(&mut self, spec: &PodSpec, path: &Path) {
        self.all.extend(scheduling::scheduling_warnings(spec, path));
        REMOVED_ANNOTATIONS.iter().for_each(|(key, message)| self.if_annotated(key, message));
        self.all.extend(volume::volume_warnings(spec.volumes.items(), path));
        let (mut addresses, mut secrets) = (HashSet::new(), HashSet::new());
        for (path, alias) in path.items("hostAliases", &spec.host_aliases) {
            if !addresses.insert(&alias.ip) {
                self.add(&path.child("ip"), format!("duplicate ip {:?}", alias.ip));
            }
        }
        for (path, secret) in path.items("imagePullSecrets", &spec.image_pull_secrets) {
            if !secrets.insert(&secret.name) {
                self.add(&path.child("name"), format!("duplicate name {:?}", secret.name));
            }
            if secret.name.is_empty() {
                self.add(&path.child("name"), r#"invalid empty name """#);
            }
        }
        if let Some(overhead) = &spec.overhead {
            self.fractional_bytes(overhead, &path.child("overhead"));
        }
        if spec.security_context.as_ref().is_none_or(|context| context.seccomp_profile.is_none()) {
            self.if_annotated(SECCOMP_POD, SECCOMP);
        }
        let init_containers = path.items("initContainers", &spec.init_containers);
        let containers: Vec<_> = init_containers.chain(path.each("containers", &spec.containers)).collect();
        containers.iter().for_each(|(path, container)| self.container(container, path));
        let ports = containers.iter().flat_map(|(path, container)| path.items("ports", &container.ports));
        self.ports(&ports.collect::<Vec<_>>());
        if spec.termination_grace_period_seconds.is_some_and(i64::is_negative) {
            let message = "must be >= 0; negative values are invalid and will be treated as 1";
            self.add(&path.child("terminationGracePeriodSeconds"), message);
        }
        let nameservers =
            spec.dns_config.iter().flat_map(|dns| path.items("dnsConfig.nameservers", &dns.nameservers));
        let aliases =
            path.items("hostAliases", &spec.host_aliases).map(|(path, alias)| (path.child("ip"), &alias.ip));
        self.all
            .extend(nameservers.chain(aliases).filter_map(|(path, ip)| validation::ip_warnings(ip, path)));
    }

    fn fractional_bytes(&mut self, list: &ResourceList, path: &Path) {
        for name in ["memory", "ephemeral-storage"] {
            if let Some(quantity) = list.get(name).filter(|quantity| is_fractional(quantity)) {
                let message =
                    format!("fractional byte value {:?} is invalid, must be an integer", quantity.0);
                self.add(&path.key(name), message);
            }
        }
    }

    fn container(&mut self, container: &Container, path: &Path) {
        if container.security_context.as_ref().is_none_or(|context| context.seccomp_profile.is_none()) {
            self.if_annotated(&[SECCOMP_PREFIX, &container.name].concat(), SECCOMP);
        }
        for side in [Side::Limits, Side::Requests] {
            self.fractional_bytes(side.of(&container.resources), &path.child("resources").child(side.name()));
        }
        let mut names = HashSet::new();
        for (path, variable) in path.items("env", &container.env).filter(|(_, new)| !names.insert(&new.name))
        {
            // `PATH=$(PATH):/opt` builds on the earlier definition.
            let (name, value) = (&variable.name, variable.value.text());
            let reference = format!("$({name})");
            if value == reference || !value.contains(&reference) {
                let message =
                    format!("hides previous definition of {name:?}, which may be dropped when using apply");
                self.add(&path, message);
            }
        }
    }

    fn ports(&mut self, ports: &[(Path, &ContainerPort)]) {
        let mut by_number: HashMap<_, Vec<(&Path, &ContainerPort)>> = HashMap::new();
        for (path, port) in ports {
            let (number, protocol, address) =
                (port.container_port, port.protocol.text(), port.host_ip.text());
            if !address.is_empty() && port.host_port.is_none() {
                let name = port.name.text();
                let port = format!(
                    "Name:{name} HostPort:0 ContainerPort:{number} Protocol:{protocol} HostIP:{address}"
                );
                self.add(path, format!("hostIP set without hostPort: {{{port}}}"));
            }
            let earlier = by_number.entry((number, protocol)).or_default();
            for (other_path, other) in earlier.iter().take(MAX_COMPARED_PORTS) {
                if let Some(relation) = port_conflict(port, other) {
                    self.add(path, format!("{relation} port definition with {other_path}"));
                }
            }
            earlier.push((path, port));
        }
        let mut by_name = HashMap::new();
        for (path, name) in ports.iter().filter_map(|(path, port)| Some((path, port.name.as_ref()?))) {
            let first = *by_name.entry(name).or_insert(path);
            if first != path {
                let effect = format!("services and probes that select ports by name will use {first}");
                self.add(path, format!("duplicate port name {name:?} with {first}, {effect}"));
            }
        }
    }
}

/// How two ports of the same number and protocol conflict.
fn port_conflict(a: &ContainerPort, b: &ContainerPort) -> Option<&'static str> {
    if (&a.host_ip, a.host_port) == (&b.host_ip, b.host_port) {
        Some("duplicate")
    } else if a.host_port.is_none() || b.host_port.is_none() {
        Some("overlapping")
    } else {
        (a.host_port == b.host_port && a.host_ip.is_none() != b.host_ip.is_none())
            .then_some("dangerously ambiguous")
    }
}
