//! Validation of security contexts, sysctls and user namespaces.
//!
//! Upstream: `validatePodSpecSecurityContext` and `ValidateSecurityContext` in `pkg/apis/core/validation`.

use std::collections::HashSet;

use skiff_kube::core::{AppArmorProfile, PodSecurityContext, PodSpec, SeccompProfile, SecurityContext};

use super::{containers, os, validate_enum};
use crate::core::volume::validate_local_descending_path;
use crate::prelude::*;

const PROFILE_TYPES: [&str; 3] = ["Localhost", "RuntimeDefault", "Unconfined"];
/// `PATH_MAX` without the terminator.
const MAX_APP_ARMOR_PROFILE_BYTES: usize = 4095;
const MAX_SYSCTL_BYTES: usize = 253;
const SYSCTL_PATTERN: &str = r"^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
/// The sysctls of the IPC namespace, after `kernel.`.
const IPC_SYSCTLS: [&str; 10] =
    ["msg", "msgmax", "msgmnb", "msgmni", "sem", "shm", "shm_rmid_forced", "shmall", "shmmax", "shmmni"];

/// Validates the user and group IDs that are set, and a list of supplemental groups, in the struct at `path`.
pub(super) fn validate_ids(ids: &[(&str, Option<i64>)], groups: &[i64], path: &Path, errors: &mut ErrorList) {
    let ids = ids.iter().filter_map(|(name, id)| id.as_ref().map(|id| (path.child(name), id)));
    for (path, id) in ids.chain(path.each("supplementalGroups", groups)) {
        errors.invalid_each(path, id, validation::unix_id(*id));
    }
}

/// Validates a pod's security context at `path`.
pub(super) fn validate_pod_context(
    context: &PodSecurityContext,
    spec: &PodSpec,
    path: &Path,
    errors: &mut ErrorList,
) {
    let ids = [
        ("fsGroup", context.fs_group),
        ("runAsUser", context.run_as_user),
        ("runAsGroup", context.run_as_group),
    ];
    validate_ids(&ids, context.supplemental_groups.items(), path, errors);
    if spec.share_process_namespace == Some(true) && spec.host_pid == Some(true) {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.invalid(path.child("shareProcessNamespace"), true, detail);
    }
    validate_sysctls(context, spec, path, errors);
    validate_enum(
        path,
        "fsGroupChangePolicy",
        &context.fs_group_change_policy,
        &["Always", "OnRootMismatch"],
        errors,
    );
    validate_seccomp(&context.seccomp_profile, path, errors);
    os::validate_windows_options(&context.windows_options, path, errors);
    validate_app_armor(&context.app_armor_profile, path, errors);
    validate_enum(
        path,
        "supplementalGroupsPolicy",
        &context.supplemental_groups_policy,
        &["Merge", "Strict"],
        errors,
    );
    // `MountOption` needs the SELinuxMount feature, which is off.
    validate_enum(path, "seLinuxChangePolicy", &context.se_linux_change_policy, &["Recursive"], errors);
}

/// Validates a container's security context at `path`.
pub(super) fn validate_container_context(
    context: &SecurityContext,
    spec: &PodSpec,
    path: &Path,
    errors: &mut ErrorList,
) {
    validate_ids(
        &[("runAsUser", context.run_as_user), ("runAsGroup", context.run_as_group)],
        &[],
        path,
        errors,
    );
    validate_enum(path, "procMount", &context.proc_mount, &["Default", "Unmasked"], errors);
    if context.proc_mount.text() == "Unmasked" && spec.host_users != Some(false) {
        errors.invalid(path.child("procMount"), "Unmasked", "`hostUsers` must be false to use `Unmasked`");
    }
    validate_seccomp(&context.seccomp_profile, path, errors);
    if context.allow_privilege_escalation == Some(false) {
        let rule = "cannot set `allowPrivilegeEscalation` to false and";
        if context.privileged == Some(true) {
            errors.invalid(path, context, format!("{rule} `privileged` to true"));
        }
        let mut added = context.capabilities.iter().flat_map(|capabilities| capabilities.add.items());
        if added.any(|capability| capability == "CAP_SYS_ADMIN") {
            errors.invalid(path, context, format!("{rule} `capabilities.Add` CAP_SYS_ADMIN"));
        }
    }
    os::validate_windows_options(&context.windows_options, path, errors);
    validate_app_armor(&context.app_armor_profile, path, errors);
}

fn validate_seccomp(profile: &Option<SeccompProfile>, context: &Path, errors: &mut ErrorList) {
    let Some(profile) = profile else { return };
    match profile.type_.as_str() {
        "" => errors
            .required(context.child("seccompProfile.type"), "type is required when seccompProfile is set"),
        type_ => errors.one_of(context.child("seccompProfile.type"), type_, &PROFILE_TYPES),
    }
    let path = context.child("seccompProfile.localhostProfile");
    match (profile.type_.as_str(), &profile.localhost_profile) {
        ("Localhost", None) => errors.required(path, "must be set when seccomp type is Localhost"),
        ("Localhost", Some(file)) => validate_local_descending_path(file, &path, errors),
        (_, Some(_)) => errors.invalid(path, profile, "can only be set when seccomp type is Localhost"),
        (_, None) => {}
    }
}

/// Validates the AppArmor profile of the security context at `context`.
pub(super) fn validate_app_armor(profile: &Option<AppArmorProfile>, context: &Path, errors: &mut ErrorList) {
    let Some(AppArmorProfile { type_, localhost_profile }) = profile else { return };
    let (path, name) = (context.child("appArmorProfile.localhostProfile"), localhost_profile.text());
    match type_.as_str() {
        "Localhost" => {
            if name.is_empty() {
                errors.required(&path, "must be set when AppArmor type is Localhost");
            } else if name != name.trim() {
                errors.invalid(&path, name, "must not be padded with whitespace");
            }
            if name.len() > MAX_APP_ARMOR_PROFILE_BYTES {
                errors.too_long(&path, MAX_APP_ARMOR_PROFILE_BYTES);
            }
        }
        "RuntimeDefault" | "Unconfined" if localhost_profile.is_some() => {
            errors.invalid(path, name, "can only be set when AppArmor type is Localhost");
        }
        "" => errors
            .required(context.child("appArmorProfile.type"), "type is required when appArmorProfile is set"),
        type_ => errors.one_of(context.child("appArmorProfile.type"), type_, &PROFILE_TYPES),
    }
}

fn validate_sysctls(context: &PodSecurityContext, spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    let mut names = HashSet::new();
    for (path, sysctl) in path.items("sysctls", &context.sysctls) {
        let (path, name) = (path.child("name"), &sysctl.name);
        if name.is_empty() {
            errors.required(&path, "");
        } else if !is_sysctl_name(name) {
            let detail =
                format!("must have at most {MAX_SYSCTL_BYTES} characters and match regex {SYSCTL_PATTERN}");
            errors.invalid(&path, name, detail);
        } else if !names.insert(name) {
            errors.duplicate(&path, name);
        }
        if let Some(field) = shared_namespace(name, spec) {
            errors.invalid(&path, name, format!("may not be specified when '{field}' is true"));
        }
    }
}

fn is_sysctl_name(name: &str) -> bool {
    let is_end = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_segment = |segment: &str| {
        segment.starts_with(is_end)
            && segment.ends_with(is_end)
            && segment.chars().all(|c| is_end(c) || c == '-' || c == '_')
    };
    name.len() <= MAX_SYSCTL_BYTES && name.split(['.', '/']).all(is_segment)
}

/// The field by which the pod shares the sysctl's namespace with its node, if it does.
fn shared_namespace(sysctl: &str, spec: &PodSpec) -> Option<&'static str> {
    // The first dot or slash tells which of them separates the segments.
    let separator = sysctl.chars().find(|c| matches!(c, '.' | '/'))?;
    let (field, is_shared) = match sysctl.splitn(3, separator).collect::<Vec<_>>()[..] {
        ["net", ..] => ("hostNetwork", spec.host_network),
        ["fs", "mqueue", _] => ("hostIPC", spec.host_ipc),
        ["kernel", name] if IPC_SYSCTLS.contains(&name) => ("hostIPC", spec.host_ipc),
        _ => return None,
    };
    is_shared?.then_some(field)
}

/// A pod with its own user namespace shares no other namespace with its node, and has no block devices.
pub(super) fn validate_host_users(spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    if spec.host_users != Some(false) {
        return;
    }
    let shared = [("hostNetwork", spec.host_network), ("HostPID", spec.host_pid), ("HostIPC", spec.host_ipc)];
    let shared =
        shared.iter().filter(|(_, is_shared)| *is_shared == Some(true)).map(|(name, _)| path.child(name));
    let with_devices =
        containers::all(spec, path).filter(|(_, container)| container.volume_devices.is_some());
    for path in shared.chain(with_devices.map(|(path, _)| path.child("volumeDevices"))) {
        errors.forbidden(path, "when `hostUsers` is false");
    }
}
