//! Validation of `spec.os` and of Windows options.
//!
//! Upstream: `validateLinux`, `validateWindows` and `validateWindowsSecurityContextOptions` in
//! `pkg/apis/core/validation`.

use skiff_kube::core::{PodSecurityContext, PodSpec, SecurityContext, WindowsSecurityContextOptions};

use super::{containers, validate_format};
use crate::prelude::*;

const MAX_CREDENTIAL_SPEC_KIB: usize = 64;
const DOMAIN_BYTES_LIMIT: usize = 256;
const MAX_USER_BYTES: usize = 104;
const MAX_NETBIOS_CHARACTERS: usize = 15;
const NOT_IN_USER: &str = r#""/\:;|=,+*?<>@[]"#;
const NOT_IN_NETBIOS: &str = r#"\/:*?"<>|"#;

pub(super) fn is_windows(spec: &PodSpec) -> bool {
    spec.os.as_ref().is_some_and(|os| os.name == "windows")
}

/// The spec at `path` uses only the fields of its OS.
pub(super) fn validate(spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    let Some(os) = &spec.os else { return };
    let detail = match os.name.as_str() {
        "linux" => "windows options cannot be set for a linux pod",
        "windows" => "cannot be set for a windows pod",
        "" => return errors.required(path.child("os.name"), ""),
        name => return errors.not_supported(path.child("os"), name, &["linux", "windows"]),
    };
    let mut forbid =
        |path: &Path, linux: &[(&str, bool)], windows: &Option<WindowsSecurityContextOptions>| {
            let windows = [("securityContext.windowsOptions", windows.is_some())];
            let foreign = if is_windows(spec) { linux } else { &windows };
            for (name, _) in foreign.iter().filter(|(_, is_set)| *is_set) {
                errors.forbidden(path.child(name), detail);
            }
        };
    if let Some(context) = &spec.security_context {
        forbid(path, &linux_pod_fields(spec, context), &context.windows_options);
    }
    for (path, container) in containers::all(spec, path) {
        if let Some(context) = &container.security_context {
            forbid(&path, &linux_container_fields(context), &context.windows_options);
        }
    }
}

fn linux_pod_fields(spec: &PodSpec, context: &PodSecurityContext) -> [(&'static str, bool); 15] {
    [
        ("securityContext.appArmorProfile", context.app_armor_profile.is_some()),
        ("securityContext.seLinuxOptions", context.se_linux_options.is_some()),
        ("hostUsers", spec.host_users.is_some()),
        ("hostPID", spec.host_pid == Some(true)),
        ("hostIPC", spec.host_ipc == Some(true)),
        ("securityContext.seccompProfile", context.seccomp_profile.is_some()),
        ("securityContext.fsGroup", context.fs_group.is_some()),
        ("securityContext.fsGroupChangePolicy", context.fs_group_change_policy.is_some()),
        ("securityContext.sysctls", context.sysctls.is_some()),
        ("shareProcessNamespace", spec.share_process_namespace.is_some()),
        ("securityContext.runAsUser", context.run_as_user.is_some()),
        ("securityContext.runAsGroup", context.run_as_group.is_some()),
        ("securityContext.supplementalGroups", context.supplemental_groups.is_some()),
        ("securityContext.supplementalGroupsPolicy", context.supplemental_groups_policy.is_some()),
        ("securityContext.seLinuxChangePolicy", context.se_linux_change_policy.is_some()),
    ]
}

fn linux_container_fields(context: &SecurityContext) -> [(&'static str, bool); 10] {
    [
        ("securityContext.appArmorProfile", context.app_armor_profile.is_some()),
        ("securityContext.seLinuxOptions", context.se_linux_options.is_some()),
        ("securityContext.seccompProfile", context.seccomp_profile.is_some()),
        ("securityContext.capabilities", context.capabilities.is_some()),
        ("securityContext.readOnlyRootFilesystem", context.read_only_root_filesystem.is_some()),
        ("securityContext.privileged", context.privileged.is_some()),
        ("securityContext.allowPrivilegeEscalation", context.allow_privilege_escalation.is_some()),
        ("securityContext.procMount", context.proc_mount.is_some()),
        ("securityContext.runAsUser", context.run_as_user.is_some()),
        ("securityContext.runAsGroup", context.run_as_group.is_some()),
    ]
}

/// Validates the Windows options of the security context at `context`.
pub(super) fn validate_windows_options(
    options: &Option<WindowsSecurityContextOptions>,
    context: &Path,
    errors: &mut ErrorList,
) {
    let Some(options) = options else { return };
    let (path, name) = (context.child("windowsOptions"), &options.gmsa_credential_spec_name);
    validate_format(&path, "gmsaCredentialSpecName", name, validation::dns1123_subdomain, errors);
    validate_format(&path, "gmsaCredentialSpec", &options.gmsa_credential_spec, credential_spec, errors);
    validate_format(&path, "runAsUserName", &options.run_as_user_name, user_name, errors);
}

fn credential_spec(text: &str) -> Vec<String> {
    match text.len() {
        0 => vec!["gmsaCredentialSpec cannot be an empty string".to_owned()],
        length if length > MAX_CREDENTIAL_SPEC_KIB << 10 => {
            vec![format!("gmsaCredentialSpec size must be under {MAX_CREDENTIAL_SPEC_KIB} KiB")]
        }
        _ => Vec::new(),
    }
}

/// `USER` or `DOMAIN\USER`.
fn user_name(text: &str) -> Vec<String> {
    let (domain, user) = text.split_once('\\').map_or((None, text), |(domain, user)| (Some(domain), user));
    let of_whole = [
        (text.is_empty(), "cannot be an empty string"),
        (text.contains(|c: char| c.is_ascii_control()), "cannot contain control characters"),
        (user.contains('\\'), "cannot contain more than one backslash"),
    ];
    if let Some((_, rule)) = of_whole.iter().find(|(is_broken, _)| *is_broken) {
        return vec![format!("runAsUserName {rule}")];
    }
    let of_parts = [
        (
            domain.is_some_and(|domain| domain.len() >= DOMAIN_BYTES_LIMIT),
            format!("Domain length must be under {DOMAIN_BYTES_LIMIT} characters"),
        ),
        (!domain.is_none_or(is_domain), "Domain doesn't match the NetBios nor the DNS format".to_owned()),
        (user.is_empty(), "User cannot be empty".to_owned()),
        (
            user.len() > MAX_USER_BYTES,
            format!("User length must not be longer than {MAX_USER_BYTES} characters"),
        ),
        (
            !user.is_empty() && user.trim_matches(['.', ' ']).is_empty(),
            "User cannot contain only periods or spaces".to_owned(),
        ),
        (
            user.contains(|c| NOT_IN_USER.contains(c)),
            format!("User cannot contain the following characters: {NOT_IN_USER}"),
        ),
    ];
    of_parts
        .iter()
        .filter(|(is_broken, _)| *is_broken)
        .map(|(_, rule)| format!("runAsUserName's {rule}"))
        .collect()
}

fn is_domain(text: &str) -> bool {
    let is_netbios = (1..=MAX_NETBIOS_CHARACTERS).contains(&text.chars().count())
        && !text.starts_with('.')
        && !text.contains(|c| NOT_IN_NETBIOS.contains(c));
    is_netbios
        || text.split('.').all(|label| validation::dns1123_label(&label.to_ascii_lowercase()).is_empty())
}

/// Either no container is a HostProcess container, or all are and the pod uses the host's network.
pub(super) fn validate_host_process(spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    let of_pod =
        spec.security_context.as_ref().and_then(|context| context.windows_options.as_ref()?.host_process);
    let (mut any, mut all) = (false, true);
    for (path, container) in containers::all(spec, path) {
        let context = container.security_context.as_ref();
        let own = context.and_then(|context| context.windows_options.as_ref()?.host_process);
        if let Some((own, of_pod)) = own.zip(of_pod).filter(|(own, of_pod)| own != of_pod) {
            let detail =
                format!("pod hostProcess value must be identical if both are specified, was {of_pod}");
            errors.invalid(path.child("securityContext.windowsOptions.hostProcess"), own, detail);
        }
        let is_host_process = own.or(of_pod) == Some(true);
        (any, all) = (any || is_host_process, all && is_host_process);
    }
    if any && !all {
        let detail =
            "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        errors.invalid(path, "", detail);
    }
    if any && spec.host_network != Some(true) {
        let detail = "hostNetwork must be true if pod contains any hostProcess containers";
        errors.invalid(path.child("hostNetwork"), false, detail);
    }
}
