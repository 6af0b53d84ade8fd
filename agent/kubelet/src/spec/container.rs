//! The configuration of a container. Upstream: `pkg/kubelet/kuberuntime/kuberuntime_container.go`.

use std::collections::HashMap;

use sha2::{Digest, Sha256};
use skiff_cri::{labels, pb};
use skiff_kube::core::Pod;
use skiff_volumes::PodVolumes;

use super::expand::Expander;
use super::sources::PodSources;
use super::{SpecError, env, mounts, paths, resources, sandbox, security};
use crate::context::Context;
use crate::state::PodContainer;
use crate::volumes::VolumeManager;

pub(crate) use mounts::{devices, status_of_mounts, termination_log};

/// The annotation with the `hash` that a container was created with.
pub(crate) const HASH: &str = "io.kubernetes.container.hash";
/// The seconds that it has to stop, for when its pod is not known.
pub(crate) const GRACE_PERIOD: &str = "io.kubernetes.pod.terminationGracePeriod";
const RESTART_COUNT: &str = "io.kubernetes.container.restartCount";

/// All that a container's configuration follows from.
pub(crate) struct Setting<'a> {
    pub(crate) context: &'a Context,
    /// With the addresses of its sandbox in its status.
    pub(crate) pod: &'a Pod,
    pub(crate) member: &'a PodContainer<'a>,
    pub(crate) sandbox: &'a pb::PodSandboxConfig,
    pub(crate) handler: &'a str,
    pub(crate) sources: &'a PodSources,
    pub(crate) volumes: &'a PodVolumes,
    pub(crate) volume_manager: &'a VolumeManager,
    pub(crate) image: &'a pb::Image,
    /// The id of each image that it mounts, by the name of the volume.
    pub(crate) volume_images: &'a HashMap<String, String>,
    /// Its restart count.
    pub(crate) attempt: u32,
    /// The id of the container whose processes it sees.
    pub(crate) target: Option<&'a str>,
}

/// Stands for what of a container can change and makes it restart. Another formula would restart every
/// container at an upgrade.
pub(crate) fn hash(member: &PodContainer<'_>) -> String {
    let digest = Sha256::digest(format!("{}\n{}", member.name(), member.image()));
    digest[..4].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A container's log, below the directory of its pod's.
pub(crate) fn log_file(name: &str, attempt: u32) -> String {
    format!("{name}/{attempt}.log")
}

/// Also prepares the files that are mounted into the container.
pub(super) async fn config(
    setting: &Setting<'_>,
    mut expander: Expander,
) -> Result<pb::ContainerConfig, SpecError> {
    let Setting { context, pod, member, image, attempt, target, .. } = *setting;
    let spec = &member.spec;
    let user = sandbox::user_mapping(setting.sandbox);
    let mut security =
        security::of_container((&context.config, &context.machine), pod, member, image, user, target)?;
    for group in setting.volume_manager.groups() {
        if !security.supplemental_groups.contains(&group) {
            security.supplemental_groups.push(group);
        }
    }
    let environment = env::environment(setting, &mut expander).await?;
    let mounts = mounts::mounts(setting, &environment, &mut expander).await?;
    let mut expand = |words: &Option<Vec<String>>| -> Result<Vec<String>, SpecError> {
        words
            .iter()
            .flatten()
            .map(|word| expander.expand(word, |name| environment.get(name).map(String::as_str)))
            .collect()
    };
    let (command, args) = (expand(&spec.command)?, expand(&spec.args)?);
    let mut labels = sandbox::identity(pod);
    labels.insert(labels::CONTAINER_NAME.to_owned(), spec.name.clone());
    let config = pb::ContainerConfig {
        metadata: Some(pb::ContainerMetadata { name: spec.name.clone(), attempt }),
        image: Some(pb::ImageSpec {
            image: image.id.clone(),
            user_specified_image: member.image().to_owned(),
            ..Default::default()
        }),
        command,
        args,
        working_dir: spec.working_dir.clone().unwrap_or_default(),
        envs: environment
            .into_iter()
            .map(|(key, value)| pb::KeyValue { key, value: value.into_bytes() })
            .collect(),
        mounts,
        labels,
        annotations: [
            (HASH.to_owned(), hash(member)),
            (RESTART_COUNT.to_owned(), attempt.to_string()),
            (GRACE_PERIOD.to_owned(), super::grace_period(pod).to_string()),
        ]
        .into(),
        log_path: log_file(&spec.name, attempt),
        stdin: spec.stdin == Some(true),
        stdin_once: spec.stdin_once == Some(true),
        tty: spec.tty == Some(true),
        linux: Some(pb::LinuxContainerConfig {
            resources: Some(resources::of_container(context, pod, member)),
            security_context: Some(security),
        }),
    };
    paths::check_container(&config)?;
    Ok(config)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::state::members;
    use crate::testing::pod;

    /// The value is that of `printf 'web\nnginx:1' | sha256sum`.
    #[test]
    fn the_hash_is_the_same_in_every_release() {
        let pod = pod(
            json!({"containers": [{"name": "web", "image": "nginx:1", "resources": {"limits": {"cpu": "1"}}}]}),
        );
        assert_eq!(hash(&members(&pod)[0]), "376ec1c1");
    }
}
