//! Security contexts. Upstream: `pkg/securitycontext` and `pkg/kubelet/kuberuntime/security_context.go`.

use std::path::{Component, Path};

use skiff_cri::pb::security_profile::ProfileType;
use skiff_cri::pb::{self, NamespaceMode};
use skiff_kube::Object;
use skiff_kube::core::{AppArmorProfile, Pod, PodSecurityContext, SELinuxOptions, SeccompProfile};
use skiff_kube::pod::spec;

use super::{SpecError, describe};
use crate::Config;
use crate::state::{Machine, PodContainer, members};

/// What a container does not see, and cannot write, unless `procMount` is Unmasked.
const MASKED: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];
const READ_ONLY: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];
/// How AppArmor profiles were named before there was a field.
const APPARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Why `runAsNonRoot` does not hold.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RootUser {
    #[error("container's runAsUser breaks non-root policy")]
    Spec,
    #[error("container has runAsNonRoot and image will run as root")]
    Image,
    #[error(
        "container has runAsNonRoot and image has non-numeric user ({0}), cannot verify user is non-root"
    )]
    Named(String),
}

fn of_pod(pod: &Pod) -> PodSecurityContext {
    spec(pod).security_context.clone().unwrap_or_default()
}

fn id(id: Option<i64>) -> Option<pb::Int64Value> {
    id.map(|value| pb::Int64Value { value })
}

fn profile(kind: ProfileType, localhost_ref: String) -> pb::SecurityProfile {
    pb::SecurityProfile { profile_type: kind.into(), localhost_ref }
}

fn namespaces(pod: &Pod, user: Option<pb::IdMapping>) -> pb::NamespaceOption {
    let spec = spec(pod);
    let host_or = |host: Option<bool>, own| if host == Some(true) { NamespaceMode::Node } else { own }.into();
    let processes = if spec.share_process_namespace == Some(true) {
        NamespaceMode::Pod
    } else {
        NamespaceMode::Container
    };
    pb::NamespaceOption {
        network: host_or(spec.host_network, NamespaceMode::Pod),
        ipc: host_or(spec.host_ipc, NamespaceMode::Pod),
        pid: host_or(spec.host_pid, processes),
        target_id: String::new(),
        userns_options: user.map(|ids| pb::UserNamespace {
            mode: NamespaceMode::Pod.into(),
            uids: vec![ids],
            gids: vec![ids],
        }),
    }
}

fn selinux(options: SELinuxOptions) -> pb::SeLinuxOption {
    let [user, role, r#type, level] =
        [options.user, options.role, options.type_, options.level].map(Option::unwrap_or_default);
    pb::SeLinuxOption { user, role, r#type, level }
}

fn groups(pod: &PodSecurityContext) -> (Vec<i64>, i32) {
    let strict = pod.supplemental_groups_policy.as_deref() == Some("Strict");
    let policy =
        if strict { pb::SupplementalGroupsPolicy::Strict } else { pb::SupplementalGroupsPolicy::Merge };
    (pod.fs_group.iter().chain(pod.supplemental_groups.iter().flatten()).copied().collect(), policy.into())
}

pub(super) fn of_sandbox(pod: &Pod, user: Option<pb::IdMapping>) -> pb::LinuxSandboxSecurityContext {
    let own = of_pod(pod);
    let (supplemental_groups, supplemental_groups_policy) = groups(&own);
    let is_privileged = |member: &PodContainer<'_>| {
        member.spec.security_context.as_ref().and_then(|c| c.privileged) == Some(true)
    };
    pb::LinuxSandboxSecurityContext {
        namespace_options: Some(namespaces(pod, user)),
        selinux_options: own.se_linux_options.map(selinux),
        run_as_user: id(own.run_as_user),
        // The runtime refuses a group without a user.
        run_as_group: id(own.run_as_user.and(own.run_as_group)),
        supplemental_groups,
        supplemental_groups_policy,
        privileged: members(pod).iter().any(is_privileged),
        seccomp: Some(profile(ProfileType::RuntimeDefault, String::new())),
    }
}

/// `target` is the id of the container whose processes it sees.
pub(super) fn of_container(
    (config, machine): (&Config, &Machine),
    pod: &Pod,
    member: &PodContainer<'_>,
    image: &pb::Image,
    user: Option<pb::IdMapping>,
    target: Option<&str>,
) -> Result<pb::LinuxContainerSecurityContext, SpecError> {
    let (shared, own) = (of_pod(pod), member.spec.security_context.clone().unwrap_or_default());
    let run_as_user = own.run_as_user.or(shared.run_as_user);
    let image_uid = image.uid.map(|uid| uid.value).or(image.username.is_empty().then_some(0));
    let root = match (run_as_user, image_uid) {
        (Some(0), _) => Some(RootUser::Spec),
        // The kernel's ids have 32 bits: a larger number could wrap to 0.
        (None, Some(uid)) if !(1..=i64::from(i32::MAX)).contains(&uid) => Some(RootUser::Image),
        (None, None) => Some(RootUser::Named(image.username.clone())),
        _ => None,
    };
    if let Some(root) = root.filter(|_| own.run_as_non_root.or(shared.run_as_non_root) == Some(true)) {
        return Err(SpecError::NonRoot(root, describe(pod), member.name().to_owned()));
    }
    let mut namespaces = namespaces(pod, user);
    if let Some(target) = target.filter(|_| namespaces.pid() == NamespaceMode::Container) {
        (namespaces.pid, namespaces.target_id) = (NamespaceMode::Target.into(), target.to_owned());
    }
    let masked = own.proc_mount.as_deref() != Some("Unmasked");
    let paths = |paths: &[&str], more: &[String]| {
        paths.iter().map(|path| (*path).to_owned()).chain(more.to_vec()).filter(|_| masked).collect()
    };
    let (supplemental_groups, supplemental_groups_policy) = groups(&shared);
    let uid = run_as_user.or(image_uid);
    Ok(pb::LinuxContainerSecurityContext {
        capabilities: own.capabilities.map(|capabilities| pb::Capability {
            add_capabilities: capabilities.add.unwrap_or_default(),
            drop_capabilities: capabilities.drop.unwrap_or_default(),
        }),
        privileged: own.privileged == Some(true),
        namespace_options: Some(namespaces),
        selinux_options: own.se_linux_options.or(shared.se_linux_options).map(selinux),
        run_as_user: id(uid),
        run_as_username: if uid.is_none() { image.username.clone() } else { String::new() },
        run_as_group: id(own.run_as_group.or(shared.run_as_group)),
        readonly_rootfs: own.read_only_root_filesystem == Some(true),
        supplemental_groups,
        supplemental_groups_policy,
        no_new_privs: own.allow_privilege_escalation == Some(false),
        masked_paths: paths(&MASKED, &machine.thermal_paths),
        readonly_paths: paths(&READ_ONLY, &[]),
        seccomp: Some(seccomp(config, own.seccomp_profile.or(shared.seccomp_profile))?),
        apparmor: apparmor_of(pod, member).map(apparmor).transpose()?,
    })
}

fn seccomp(config: &Config, wanted: Option<SeccompProfile>) -> Result<pb::SecurityProfile, SpecError> {
    let Some(SeccompProfile { type_, localhost_profile }) = wanted else {
        return Ok(profile(
            if config.seccomp_default { ProfileType::RuntimeDefault } else { ProfileType::Unconfined },
            String::new(),
        ));
    };
    let descends = |file: &String| {
        Path::new(file).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
    };
    match (ProfileType::from_str_name(&type_), localhost_profile) {
        (Some(ProfileType::Localhost), Some(file)) if descends(&file) => Ok(profile(
            ProfileType::Localhost,
            config.root_dir.join("seccomp").join(file).to_string_lossy().into_owned(),
        )),
        (Some(ProfileType::Localhost), file) => Err(SpecError::Profile("seccomp", file.unwrap_or_default())),
        (Some(kind), _) => Ok(profile(kind, String::new())),
        (None, _) => Err(SpecError::Profile("seccomp", type_)),
    }
}

fn apparmor_of(pod: &Pod, member: &PodContainer<'_>) -> Option<AppArmorProfile> {
    let annotated = || {
        let (kind, name) = match pod.annotation(&format!("{APPARMOR_ANNOTATION}{}", member.name()))? {
            "" => return None,
            "runtime/default" => ("RuntimeDefault", None),
            "unconfined" => ("Unconfined", None),
            other => ("Localhost", other.strip_prefix("localhost/")),
        };
        Some(AppArmorProfile { type_: kind.to_owned(), localhost_profile: name.map(str::to_owned) })
    };
    let own = member.spec.security_context.as_ref().and_then(|context| context.app_armor_profile.clone());
    own.or_else(annotated).or_else(|| of_pod(pod).app_armor_profile)
}

fn apparmor(wanted: AppArmorProfile) -> Result<pb::SecurityProfile, SpecError> {
    let name = wanted.localhost_profile.unwrap_or_default();
    match ProfileType::from_str_name(&wanted.type_) {
        Some(kind) if kind != ProfileType::Localhost || !name.is_empty() => Ok(profile(kind, name)),
        _ => Err(SpecError::Profile("AppArmor", wanted.type_)),
    }
}

/// Whether a container of the pod asks to be confined by AppArmor.
pub(crate) fn needs_apparmor(pod: &Pod) -> bool {
    members(pod)
        .iter()
        .filter_map(|member| apparmor_of(pod, member))
        .any(|profile| profile.type_ != "Unconfined")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::pod;

    fn context(
        shared: Value,
        own: Value,
        image: &pb::Image,
    ) -> Result<pb::LinuxContainerSecurityContext, String> {
        let pod =
            pod(json!({"securityContext": shared, "containers": [{"name": "c", "securityContext": own}]}));
        let node = (&Config::new("n".to_owned(), Vec::new()), &Machine::default());
        of_container(node, &pod, &members(&pod)[0], image, None, None).map_err(|error| error.to_string())
    }

    #[test]
    fn run_as_non_root_needs_a_number_that_is_not_root() {
        let image =
            |uid, name: &str| pb::Image { uid: id(uid), username: name.to_owned(), ..Default::default() };
        for (own, image, refused) in [
            (json!({}), image(None, ""), Some("will run as root")),
            (json!({}), image(Some(1 << 32), ""), Some("will run as root")),
            (json!({}), image(None, "www"), Some("non-numeric user (www)")),
            (json!({"runAsUser": 0}), image(Some(5), ""), Some("breaks non-root policy")),
            (json!({}), image(Some(5), ""), None),
            (json!({"runAsUser": 5}), image(None, ""), None),
            (json!({"runAsNonRoot": false}), image(None, ""), None),
        ] {
            match (context(json!({"runAsNonRoot": true}), own.clone(), &image), refused) {
                (Err(error), Some(part)) => assert!(error.contains(part), "{error}"),
                (result, refused) => {
                    assert!(result.is_ok() && refused.is_none(), "{own} {image:?}: {result:?}")
                }
            }
        }
    }

    #[test]
    fn the_container_overrides_the_pod_and_profiles_stay_in_their_folder() {
        let shared = json!({"runAsUser": 1, "runAsGroup": 2, "fsGroup": 3, "seccompProfile": {"type": "RuntimeDefault"}});
        let local = |file: &str| json!({"runAsUser": 9, "seccompProfile": {"type": "Localhost", "localhostProfile": file}});
        let made = context(shared.clone(), local("a.json"), &pb::Image::default()).unwrap();
        assert_eq!(
            (made.run_as_user, made.run_as_group, made.supplemental_groups),
            (id(Some(9)), id(Some(2)), vec![3])
        );
        assert_eq!(made.seccomp.unwrap().localhost_ref, "/var/lib/kubelet/seccomp/a.json");
        assert!(made.masked_paths.contains(&"/proc/kcore".to_owned()));
        for outside in ["../a.json", "/a.json"] {
            assert!(
                context(shared.clone(), local(outside), &pb::Image::default()).unwrap_err().contains(outside)
            );
        }
    }
}
