//! The controls that the level `restricted` adds.
//!
//! Upstream: `k8s.io/pod-security-admission/policy/check_*.go`.

use std::collections::BTreeSet;

use super::baseline;
use super::checks::{Violation, named, quoted, uses, violation};
use super::pod::Pod;
use super::policy::Version;

const VOLUME_TYPES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

/// Whether the controls of fields that only Linux has are skipped.
fn is_windows(pod: &Pod, version: Version) -> bool {
    version.since(25) && pod.is_windows()
}

/// Whether root in the pod is not root on the node.
fn has_user_namespace(pod: &Pod, version: Version) -> bool {
    version.since(35) && pod.has_user_namespace()
}

pub(super) fn privilege_escalation(pod: &Pod, version: Version) -> Option<Violation> {
    if is_windows(pod, version) {
        return None;
    }
    let who = pod.containers_where(|context| {
        context.and_then(|context| context.allow_privilege_escalation) != Some(false)
    })?;
    let detail = format!("{who} must set securityContext.allowPrivilegeEscalation=false");
    violation("allowPrivilegeEscalation != false", detail)
}

pub(super) fn capabilities(pod: &Pod, version: Version) -> Option<Violation> {
    if is_windows(pod, version) {
        return None;
    }
    let keeping = pod.containers_where(|context| {
        let dropped = context.and_then(|context| context.capabilities.as_ref()?.drop.as_ref());
        !dropped.is_some_and(|dropped| dropped.iter().any(|name| name == "ALL"))
    });
    let keeping = keeping.map(|who| format!("{who} must set securityContext.capabilities.drop=[\"ALL\"]"));
    let details: Vec<String> =
        keeping.into_iter().chain(baseline::added_beyond(pod, &["NET_BIND_SERVICE"])).collect();
    if details.is_empty() { None } else { violation("unrestricted capabilities", details.join("; ")) }
}

pub(super) fn proc_mount(pod: &Pod, _: Version) -> Option<Violation> {
    let offence = pod.offence(None, |container| {
        container.security_context.as_ref()?.proc_mount.as_deref().filter(|mount| *mount != "Default")
    })?;
    let (who, types) = (offence.who(), quoted(&offence.values));
    violation("procMount", format!("{who} must not set securityContext.procMount to {types}"))
}

pub(super) fn volume_types(pod: &Pod, _: Version) -> Option<Violation> {
    let (mut names, mut types) = (Vec::new(), BTreeSet::new());
    for (name, mut sources) in pod.volumes() {
        sources.retain(|source| !VOLUME_TYPES.contains(source));
        if !sources.is_empty() {
            names.push(name);
            types.extend(sources);
        }
    }
    if names.is_empty() {
        return None;
    }
    let types = named("restricted volume type", &Vec::from_iter(types));
    violation("restricted volume types", format!("{} {} {types}", named("volume", &names), uses(names.len())))
}

pub(super) fn run_as_non_root(pod: &Pod, version: Version) -> Option<Violation> {
    const REASON: &str = "runAsNonRoot != true";
    if has_user_namespace(pod, version) {
        return None;
    }
    let of_pod = pod.spec.security_context.as_ref().and_then(|context| context.run_as_non_root);
    let explicit = pod.offence(of_pod.filter(|non_root| !non_root), |container| {
        container.security_context.as_ref()?.run_as_non_root.filter(|non_root| !non_root)
    });
    if let Some(offence) = explicit {
        return violation(
            REASON,
            format!("{} must not set securityContext.runAsNonRoot=false", offence.who()),
        );
    }
    let who = pod.containers_where(|context| {
        context.and_then(|context| context.run_as_non_root).or(of_pod).is_none()
    })?;
    violation(REASON, format!("pod or {who} must set securityContext.runAsNonRoot=true"))
}

pub(super) fn run_as_user(pod: &Pod, version: Version) -> Option<Violation> {
    if has_user_namespace(pod, version) {
        return None;
    }
    let of_pod = pod.spec.security_context.as_ref().and_then(|context| context.run_as_user);
    let offence = pod.offence(of_pod.filter(|user| *user == 0), |container| {
        container.security_context.as_ref()?.run_as_user.filter(|user| *user == 0)
    })?;
    violation("runAsUser=0", format!("{} must not set runAsUser=0", offence.who()))
}

pub(super) fn seccomp(pod: &Pod, version: Version) -> Option<Violation> {
    if is_windows(pod, version) {
        return None;
    }
    let explicit = baseline::seccomp(pod, version);
    if explicit.is_some()
        || pod.spec.security_context.as_ref().is_some_and(|context| context.seccomp_profile.is_some())
    {
        return explicit;
    }
    let who =
        pod.containers_where(|context| context.is_none_or(|context| context.seccomp_profile.is_none()))?;
    let detail = format!(
        "pod or {who} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\""
    );
    violation("seccompProfile", detail)
}
