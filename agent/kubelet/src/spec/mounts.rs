//! What is mounted into a container. Upstream: `makeMounts` in `pkg/kubelet/kubelet_pods.go`.

use std::collections::HashSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use skiff_cri::pb::{self, MountPropagation};
use skiff_kube::Object;
use skiff_kube::core::{VolumeMount, VolumeMountStatus};
use skiff_volumes::Volume;
use tokio::time::timeout;

use super::container::Setting;
use super::env::Environment;
use super::expand::Expander;
use super::{SpecError, hosts, is_host_network, sandbox};
use crate::Config;
use crate::job::blocking;
use crate::state::PodContainer;

const ETC_HOSTS: &str = "/etc/hosts";
const TERMINATION_LOG: &str = "/dev/termination-log";
/// A volume that hangs keeps the worker from other work, such as a deletion, for no longer than this.
const SUB_PATH_TIMEOUT: Duration = Duration::from_secs(10);

/// The file on the node in which one run of a container leaves its termination message.
pub(crate) fn termination_log(config: &Config, uid: &str, container: &str, attempt: u32) -> PathBuf {
    config.pod_dir(uid).join("containers").join(container).join(attempt.to_string())
}

pub(super) async fn mounts(
    setting: &Setting<'_>,
    environment: &Environment,
    expander: &mut Expander,
) -> Result<Vec<pb::Mount>, SpecError> {
    let Setting { context, pod, member, attempt, .. } = *setting;
    let mut mounts = Vec::new();
    for (index, mount) in member.spec.volume_mounts.iter().flatten().enumerate() {
        mounts.push(of_volume(setting, mount, index, sub_path(mount, environment, expander)?).await?);
    }
    let config = &context.config;
    let hosts_file = config.pod_dir(pod.uid()).join("etc-hosts");
    let message_file = termination_log(config, pod.uid(), member.name(), attempt);
    let message_path = member.spec.termination_message_path.as_deref().unwrap_or(TERMINATION_LOG);
    for (container_path, file) in [(ETC_HOSTS, &hosts_file), (message_path, &message_file)] {
        if !container_path.is_empty()
            && !mounts.iter().any(|own| Path::new(&own.container_path) == Path::new(container_path))
        {
            let (container_path, host_path) =
                (container_path.to_owned(), file.to_string_lossy().into_owned());
            mounts.push(pb::Mount { container_path, host_path, selinux_relabel: true, ..Default::default() });
        }
    }
    let node_hosts = match is_host_network(pod) {
        true => Some(tokio::fs::read_to_string(ETC_HOSTS).await.unwrap_or_default()),
        false => None,
    };
    let text = hosts::file(pod, &config.cluster_domain, node_hosts.as_deref());
    blocking(move || write(hosts_file, &text, 0o644).and_then(|()| write(message_file, "", 0o666))).await?;
    if let Some(ids) = sandbox::user_mapping(setting.sandbox) {
        for mount in mounts.iter_mut().filter(|mount| mount.image.is_none()) {
            (mount.uid_mappings, mount.gid_mappings) = (vec![ids], vec![ids]);
        }
    }
    Ok(mounts)
}

/// The container's `volumeDevices`. Upstream: `makeBlockVolumes`.
pub(crate) fn devices(setting: &Setting<'_>) -> Result<Vec<pb::Device>, SpecError> {
    let Setting { pod, member, volume_manager, .. } = *setting;
    let devices = member.spec.volume_devices.iter().flatten().map(|device| {
        let missing = || SpecError::Volume(device.name.clone(), member.name().to_owned());
        let (path, read_only) = volume_manager.device(pod, &device.name).ok_or_else(missing)?;
        super::paths::check("a device's path", &device.device_path)?;
        Ok(pb::Device {
            container_path: format!("/{}", device.device_path.trim_start_matches('/')),
            host_path: path.to_string_lossy().into_owned(),
            permissions: if read_only { "r" } else { "mrw" }.to_owned(),
        })
    });
    devices.collect()
}

/// In place, since other containers of the pod may have the file mounted.
fn write(file: PathBuf, text: &str, mode: u32) -> Result<(), SpecError> {
    let write = || -> io::Result<()> {
        let same = fs::metadata(&file).is_ok_and(|known| known.len() == text.len() as u64)
            && fs::read(&file)? == text.as_bytes();
        if !same {
            file.parent().map_or(Ok(()), fs::create_dir_all)?;
            fs::write(&file, text)?;
        }
        fs::set_permissions(&file, Permissions::from_mode(mode))
    };
    write().map_err(|error| SpecError::File(file.clone(), error))
}

/// Empty where the whole volume is mounted.
fn sub_path(
    mount: &VolumeMount,
    environment: &Environment,
    expander: &mut Expander,
) -> Result<String, SpecError> {
    let mut missing = Vec::new();
    let path = match mount.sub_path_expr.as_deref().filter(|expression| !expression.is_empty()) {
        Some(expression) => expander.expand(expression, |name| {
            let value = environment.get(name).map(String::as_str).filter(|value| !value.is_empty());
            missing.extend(value.is_none().then(|| name.to_owned()));
            value
        })?,
        None => mount.sub_path.clone().unwrap_or_default(),
    };
    if !missing.is_empty() {
        return Err(SpecError::SubPathVariable(missing.join(", ")));
    }
    match Path::new(&path).components().find(|part| !matches!(part, Component::Normal(_) | Component::CurDir))
    {
        None => Ok(path),
        Some(Component::ParentDir) => Err(SpecError::SubPathBacksteps(path)),
        Some(_) => Err(SpecError::SubPathAbsolute(path)),
    }
}

async fn of_volume(
    setting: &Setting<'_>,
    mount: &VolumeMount,
    index: usize,
    sub_path: String,
) -> Result<pb::Mount, SpecError> {
    let Setting { context, member, volumes, handler, .. } = *setting;
    let missing = || SpecError::Volume(mount.name.clone(), member.name().to_owned());
    let propagation = match mount.mount_propagation.as_deref() {
        Some("HostToContainer") => MountPropagation::PropagationHostToContainer,
        Some("Bidirectional") => MountPropagation::PropagationBidirectional,
        _ => MountPropagation::PropagationPrivate,
    };
    let container_path = format!("/{}", mount.mount_path.trim_start_matches('/'));
    let mut made = pb::Mount { container_path, propagation: propagation.into(), ..Default::default() };
    match volumes.volume(&mount.name).ok_or_else(missing)? {
        Volume::Image { reference, .. } => {
            let image = setting.volume_images.get(&mount.name).ok_or_else(missing)?.clone();
            made.image =
                Some(pb::ImageSpec { image, user_specified_image: reference.clone(), ..Default::default() });
            (made.readonly, made.image_sub_path) = (true, sub_path);
        }
        Volume::Path { path, read_only, managed } => {
            let failed = |error| SpecError::SubPath(Box::new(error));
            let path = match sub_path.is_empty() {
                true => path.clone(),
                false => {
                    let bind = volumes.sub_path(&mount.name, member.name(), index, &sub_path);
                    let timed_out = |_| SpecError::SubPathTimeout(mount.name.clone());
                    timeout(SUB_PATH_TIMEOUT, bind).await.map_err(timed_out)?.map_err(failed)?
                }
            };
            made.host_path = path.to_string_lossy().into_owned();
            (made.readonly, made.selinux_relabel) = (*read_only || mount.read_only == Some(true), *managed);
            let supported = context.runtime.borrow().handler_features(handler).recursive_read_only_mounts;
            made.recursive_read_only = match mount.recursive_read_only.as_deref() {
                Some("Enabled") if !supported => {
                    return Err(SpecError::RecursiveReadOnly(mount.name.clone()));
                }
                Some("Enabled" | "IfPossible") => supported && made.readonly,
                _ => false,
            };
        }
    }
    Ok(made)
}

/// The `volumeMounts` of a container's status; `made` are the mounts that the runtime reports.
pub(crate) fn status_of_mounts(
    member: &PodContainer<'_>,
    made: &[pb::Mount],
) -> Option<Vec<VolumeMountStatus>> {
    let recursive: HashSet<_> =
        made.iter().filter(|made| made.recursive_read_only).map(|made| &made.container_path).collect();
    let statuses =
        member.spec.volume_mounts.as_ref().filter(|mounts| !mounts.is_empty())?.iter().map(|mount| {
            let read_only = mount.read_only.filter(|read_only| *read_only);
            let recursive = recursive.contains(&mount.mount_path);
            VolumeMountStatus {
                name: mount.name.clone(),
                mount_path: mount.mount_path.clone(),
                read_only,
                recursive_read_only: read_only
                    .map(|_| if recursive { "Enabled" } else { "Disabled" }.to_owned()),
                volume_status: None,
            }
        });
    Some(statuses.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_cannot_take_a_sub_path_out_of_its_volume() {
        let environment = [("POD", "web"), ("UP", "../.."), ("ROOT", "/etc"), ("EMPTY", "")]
            .map(|(k, v)| (k.into(), v.into()))
            .into();
        let expanded = |expression: &str| {
            let mount = VolumeMount { sub_path_expr: Some(expression.to_owned()), ..Default::default() };
            sub_path(&mount, &environment, &mut Expander::new()).map_err(|error| error.to_string())
        };
        assert_eq!(expanded("logs/$(POD)").as_deref(), Ok("logs/web"));
        assert_eq!(expanded("$(EMPTY)/$(OTHER)").unwrap_err(), "missing value for EMPTY, OTHER");
        assert!(expanded("a/$(UP)").is_err() && expanded("$(ROOT)").is_err());
    }
}
