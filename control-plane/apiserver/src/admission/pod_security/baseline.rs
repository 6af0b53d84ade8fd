//! The controls of the level `baseline`.
//!
//! Upstream: `k8s.io/pod-security-admission/policy/check_*.go`.

use std::collections::HashSet;

use skiff_kube::core::{
    AppArmorProfile, Container, SELinuxOptions, SeccompProfile, WindowsSecurityContextOptions,
};

use super::checks::{Violation, named, plural, quoted, uses, violation};
use super::pod::{Offenders, Pod};
use super::policy::Version;

pub(super) const APP_ARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";
const SECCOMP_POD_ANNOTATION: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP_CONTAINER_ANNOTATION: &str = "container.seccomp.security.alpha.kubernetes.io/";

/// The capabilities that may be added: the runtimes' defaults, except `NET_RAW`.
const CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// The safe sysctls, each with the first minor version that allows it.
const SYSCTLS: [(&str, u64); 12] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];

/// The same for SELinux types.
const SE_LINUX_TYPES: [(&str, u64); 5] = [
    ("", 0),
    ("container_t", 0),
    ("container_init_t", 0),
    ("container_kvm_t", 0),
    ("container_engine_t", 31),
];

fn is_allowed(list: &[(&str, u64)], name: &str, version: Version) -> bool {
    list.iter().any(|(allowed, since)| *allowed == name && version.since(*since))
}

/// The type of an AppArmor or seccomp profile, unless that confines.
fn unconfined(profile_type: &str) -> Option<String> {
    (!matches!(profile_type, "RuntimeDefault" | "Localhost")).then(|| profile_type.to_owned())
}

pub(super) fn app_armor(pod: &Pod, _: Version) -> Option<Violation> {
    let forbidden = |profile: &Option<AppArmorProfile>| unconfined(&profile.as_ref()?.type_);
    let offence = pod.offence(
        pod.spec.security_context.as_ref().and_then(|context| forbidden(&context.app_armor_profile)),
        |container| forbidden(&container.security_context.as_ref()?.app_armor_profile),
    );
    let (mut setters, mut values) =
        offence.map(|offence| (offence.setters, offence.values)).unwrap_or_default();
    let confines =
        |value: &str| value.is_empty() || value == "runtime/default" || value.starts_with("localhost/");
    let annotations =
        pod.annotations().filter(|(key, value)| key.starts_with(APP_ARMOR_ANNOTATION) && !confines(value));
    let mut annotations: Vec<String> = annotations.map(|(key, value)| format!("{key}={value:?}")).collect();
    if !annotations.is_empty() {
        annotations.sort();
        setters.push(plural("annotation", annotations.len()));
        values.extend(annotations);
    }
    let reason = match values.len() {
        0 => return None,
        1 => "forbidden AppArmor profile",
        _ => "forbidden AppArmor profiles",
    };
    violation(
        reason,
        format!("{} must not set AppArmor profile type to {}", setters.join(" and "), quoted(&values)),
    )
}

/// The violation of containers that add capabilities other than these.
pub(super) fn added_beyond(pod: &Pod, allowed: &[&str]) -> Option<String> {
    let offence = pod.offence(Vec::new(), |container| {
        let capabilities = container.security_context.iter().flat_map(|context| &context.capabilities);
        let added = capabilities.flat_map(|capabilities| capabilities.add.iter().flatten());
        added.map(String::as_str).filter(|name| !allowed.contains(name)).collect()
    })?;
    Some(format!(
        "{} must not include {} in securityContext.capabilities.add",
        offence.who(),
        quoted(&offence.values)
    ))
}

pub(super) fn capabilities(pod: &Pod, _: Version) -> Option<Violation> {
    violation("non-default capabilities", added_beyond(pod, &CAPABILITIES)?)
}

pub(super) fn host_namespaces(pod: &Pod, _: Version) -> Option<Violation> {
    let spec = &pod.spec;
    let fields = [
        ("hostNetwork=true", spec.host_network),
        ("hostPID=true", spec.host_pid),
        ("hostIPC=true", spec.host_ipc),
    ];
    let set: Vec<&str> = fields.into_iter().filter_map(|(field, value)| value?.then_some(field)).collect();
    if set.is_empty() { None } else { violation("host namespaces", set.join(", ")) }
}

pub(super) fn host_path_volumes(pod: &Pod, _: Version) -> Option<Violation> {
    let names: Vec<&str> =
        pod.volumes().filter(|(_, sources)| sources.contains(&"hostPath")).map(|(name, _)| name).collect();
    if names.is_empty() { None } else { violation("hostPath volumes", named("volume", &names)) }
}

pub(super) fn host_ports(pod: &Pod, _: Version) -> Option<Violation> {
    let offence = pod.offence(Vec::new(), |container| {
        let ports = container.ports.iter().flatten().filter_map(|port| port.host_port);
        ports.filter(|port| *port != 0).map(|port| port.to_string()).collect()
    })?;
    let (noun, ports) = (plural("hostPort", offence.values.len()), offence.values.join(", "));
    violation("hostPort", format!("{} {} {noun} {ports}", offence.who(), uses(offence.containers)))
}

/// The hosts that a container's probes and lifecycle hooks would have the kubelet call.
fn hosts(container: &Container) -> Vec<&str> {
    let probes = [&container.liveness_probe, &container.readiness_probe, &container.startup_probe];
    let probes = probes.into_iter().flatten().map(|probe| (&probe.http_get, &probe.tcp_socket));
    let hooks = container.lifecycle.iter().flat_map(|lifecycle| [&lifecycle.post_start, &lifecycle.pre_stop]);
    let hooks = hooks.flatten().map(|hook| (&hook.http_get, &hook.tcp_socket));
    let hosts = probes.chain(hooks).flat_map(|(http, tcp)| {
        [
            http.as_ref().and_then(|http| http.host.as_deref()),
            tcp.as_ref().and_then(|tcp| tcp.host.as_deref()),
        ]
    });
    hosts.flatten().filter(|host| !host.is_empty()).collect()
}

pub(super) fn probe_hosts(pod: &Pod, version: Version) -> Option<Violation> {
    const REASON: &str = "probe or lifecycle host";
    let offence = pod.offence(Vec::new(), hosts).filter(|_| version.since(34))?;
    // This one message sorts its containers.
    let offenders = pod.containers().filter(|container| !hosts(container).is_empty());
    let mut names: Vec<&str> = offenders.map(|container| container.name.as_str()).collect();
    names.sort_unstable();
    violation(
        REASON,
        format!("{} {} {}", named("container", &names), uses(names.len()), named(REASON, &offence.values)),
    )
}

pub(super) fn privileged(pod: &Pod, _: Version) -> Option<Violation> {
    let who =
        pod.containers_where(|context| context.is_some_and(|context| context.privileged == Some(true)))?;
    violation("privileged", format!("{who} must not set securityContext.privileged=true"))
}

pub(super) fn proc_mount(pod: &Pod, version: Version) -> Option<Violation> {
    if version.since(35) && pod.has_user_namespace() {
        None
    } else {
        super::restricted::proc_mount(pod, version)
    }
}

/// Forbidden `seLinuxOptions` fields, in message order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SeLinux {
    Type(String),
    User,
    Role,
}

pub(super) fn se_linux(pod: &Pod, version: Version) -> Option<Violation> {
    let forbidden = |options: Option<&SELinuxOptions>| -> Vec<SeLinux> {
        let Some(options) = options else { return Vec::new() };
        let is_set = |field: &Option<String>| field.as_ref().is_some_and(|value| !value.is_empty());
        let of_type = options.type_.clone().filter(|name| !is_allowed(&SE_LINUX_TYPES, name, version));
        let (user, role) = (is_set(&options.user), is_set(&options.role));
        [of_type.map(SeLinux::Type), user.then_some(SeLinux::User), role.then_some(SeLinux::Role)]
            .into_iter()
            .flatten()
            .collect()
    };
    let offence = pod.offence(
        forbidden(pod.spec.security_context.as_ref().and_then(|context| context.se_linux_options.as_ref())),
        |container| {
            forbidden(
                container.security_context.as_ref().and_then(|context| context.se_linux_options.as_ref()),
            )
        },
    )?;
    let (mut types, mut details) = (Vec::new(), Vec::new());
    for value in &offence.values {
        match value {
            SeLinux::Type(name) => types.push(name.as_str()),
            SeLinux::User => details.push("user may not be set".to_owned()),
            SeLinux::Role => details.push("role may not be set".to_owned()),
        }
    }
    if !types.is_empty() {
        details.insert(0, named("type", &types));
    }
    let detail =
        format!("{} set forbidden securityContext.seLinuxOptions: {}", offence.who(), details.join("; "));
    violation("seLinuxOptions", detail)
}

pub(super) fn seccomp(pod: &Pod, version: Version) -> Option<Violation> {
    if !version.since(19) {
        return seccomp_annotations(pod);
    }
    let forbidden = |profile: &Option<SeccompProfile>| unconfined(&profile.as_ref()?.type_);
    let offence = pod.offence(
        pod.spec.security_context.as_ref().and_then(|context| forbidden(&context.seccomp_profile)),
        |container| forbidden(&container.security_context.as_ref()?.seccomp_profile),
    )?;
    let (who, types) = (offence.who(), quoted(&offence.values));
    violation("seccompProfile", format!("{who} must not set securityContext.seccompProfile.type to {types}"))
}

fn seccomp_annotations(pod: &Pod) -> Option<Violation> {
    let names: HashSet<&str> = pod.containers().map(|container| container.name.as_str()).collect();
    let applies = |key: &str| {
        key == SECCOMP_POD_ANNOTATION
            || key.strip_prefix(SECCOMP_CONTAINER_ANNOTATION).is_some_and(|name| names.contains(name))
    };
    let confines = |value: &str| {
        matches!(value, "runtime/default" | "docker/default") || value.starts_with("localhost/")
    };
    let forbidden = pod.annotations().filter(|(key, value)| applies(key) && !confines(value));
    let mut forbidden: Vec<String> = forbidden.map(|(key, value)| format!("{key}={value:?}")).collect();
    if forbidden.is_empty() {
        return None;
    }
    forbidden.sort();
    violation(
        "seccompProfile",
        format!("forbidden {} {}", plural("annotation", forbidden.len()), forbidden.join(", ")),
    )
}

pub(super) fn sysctls(pod: &Pod, version: Version) -> Option<Violation> {
    let sysctls = pod.spec.security_context.as_ref()?.sysctls.iter().flatten();
    let names: Vec<&str> = sysctls
        .map(|sysctl| sysctl.name.as_str())
        .filter(|name| !is_allowed(&SYSCTLS, name, version))
        .collect();
    if names.is_empty() { None } else { violation("forbidden sysctls", names.join(", ")) }
}

pub(super) fn host_process(pod: &Pod, _: Version) -> Option<Violation> {
    let is_set =
        |options: &Option<WindowsSecurityContextOptions>| options.as_ref()?.host_process.filter(|set| *set);
    let offence: Offenders<bool> = pod.offence(
        pod.spec.security_context.as_ref().and_then(|context| is_set(&context.windows_options)),
        |container| is_set(&container.security_context.as_ref()?.windows_options),
    )?;
    violation(
        "hostProcess",
        format!("{} must not set securityContext.windowsOptions.hostProcess=true", offence.who()),
    )
}
