//! What the node's flags say about containerd, and where its files lie.

use std::path::{Path, PathBuf};

/// containerd's state directory, unless [`Config::state_dir`] names another.
pub(crate) const STATE_DIR: &str = "/run/skiff/containerd";
pub(crate) const PRIVATE_REGISTRY: &str = "/etc/skiff/registries.yaml";

/// The settings of the managed containerd. K3s: `config.Node.Containerd` and `config.Agent`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// `DATA/agent`, an absolute path.
    pub agent_dir: PathBuf,
    /// For the socket and what does not survive a reboot.
    pub state_dir: PathBuf,
    /// `--snapshotter`. By default overlayfs, or native where the data directory cannot carry overlayfs.
    pub snapshotter: Option<String>,
    /// `--default-runtime`. By default runc, or crun where there is no runc.
    pub default_runtime: Option<String>,
    /// `--pause-image`. By default the built-in one.
    pub pause_image: Option<String>,
    /// Whether systemd manages the cgroups. By default where the host runs systemd on cgroup v2.
    pub systemd_cgroup: Option<bool>,
    /// `--nonroot-devices`.
    pub nonroot_devices: bool,
    /// `--selinux`.
    pub selinux: bool,
    /// `--debug`.
    pub debug: bool,
    /// `--private-registry`. The file need not exist.
    pub private_registry: PathBuf,
    /// `--disable-default-registry-endpoint`.
    pub disable_default_registry_endpoint: bool,
    /// `--system-default-registry`.
    pub system_default_registry: Option<String>,
    /// `--airgap-extra-registry`.
    pub airgap_extra_registries: Vec<String>,
    /// `--flannel-backend=none`: the user brings a CNI, in /etc/cni/net.d and /opt/cni/bin.
    pub external_cni: bool,
    /// The name of the Node, for templates.
    pub node_name: String,
    /// What is added to containerd's `NO_PROXY`: the cluster's domain and CIDRs, separated by commas.
    pub no_proxy: String,
    /// `--embedded-registry`.
    pub embedded_registry: bool,
    /// The kubelet's directory of static pods, where that of the embedded registry goes.
    pub static_pod_dir: Option<PathBuf>,
}

impl Config {
    /// The defaults, with data below `DATA/agent`.
    pub fn new(agent_dir: &Path) -> Config {
        Config {
            agent_dir: std::path::absolute(agent_dir).unwrap_or_else(|_| agent_dir.to_owned()),
            state_dir: STATE_DIR.into(),
            snapshotter: None,
            default_runtime: None,
            pause_image: None,
            systemd_cgroup: None,
            nonroot_devices: false,
            selinux: false,
            debug: false,
            private_registry: PRIVATE_REGISTRY.into(),
            disable_default_registry_endpoint: false,
            system_default_registry: None,
            airgap_extra_registries: Vec::new(),
            external_cni: false,
            node_name: String::new(),
            no_proxy: String::new(),
            embedded_registry: false,
            static_pod_dir: None,
        }
    }

    /// The socket of CRI and of containerd's own API.
    pub fn socket(&self) -> PathBuf {
        self.state_dir.join("containerd.sock")
    }

    /// Where containerd looks for the CNI configuration.
    pub fn cni_conf_dir(&self) -> PathBuf {
        if self.external_cni { "/etc/cni/net.d".into() } else { self.agent_dir.join("etc/cni/net.d") }
    }

    /// The configuration of crictl, for `CRI_CONFIG_FILE`.
    pub fn crictl_config(&self) -> PathBuf {
        self.agent_dir.join("etc/crictl.yaml")
    }

    /// The directory of image archives and lists.
    pub fn images_dir(&self) -> PathBuf {
        self.agent_dir.join("images")
    }

    /// containerd's log.
    pub fn log_file(&self) -> PathBuf {
        self.root_dir().join("containerd.log")
    }

    pub(crate) fn root_dir(&self) -> PathBuf {
        self.agent_dir.join("containerd")
    }

    pub(crate) fn etc_dir(&self) -> PathBuf {
        self.agent_dir.join("etc/containerd")
    }

    pub(crate) fn config_file(&self) -> PathBuf {
        self.etc_dir().join("config.toml")
    }

    pub(crate) fn hosts_dir(&self) -> PathBuf {
        self.etc_dir().join("certs.d")
    }

    pub(crate) fn redirector_certificate(&self) -> PathBuf {
        self.etc_dir().join("redirector.crt")
    }

    /// The files that define block I/O and RDT classes, where they exist. Blocks.
    pub(crate) fn class_configs(&self) -> [Option<PathBuf>; 2] {
        ["blockio_config.yaml", "rdt_config.yaml"]
            .map(|name| Some(self.etc_dir().join(name)).filter(|path| path.is_file()))
    }

    pub(crate) fn sandbox_image(&self) -> String {
        self.custom_pause_image().unwrap_or_else(crate::images::pause_image_name)
    }

    pub(crate) fn system_registry(&self) -> Option<&str> {
        self.system_default_registry
            .as_deref()
            .map(|name| name.trim_end_matches('/'))
            .filter(|n| !n.is_empty())
    }

    /// `--pause-image`, below the system's default registry.
    pub(crate) fn custom_pause_image(&self) -> Option<String> {
        let image = self.pause_image.as_deref().filter(|image| !image.is_empty())?;
        Some(match self.system_registry() {
            Some(registry) if !image.starts_with(&format!("{registry}/")) => format!("{registry}/{image}"),
            _ => image.to_owned(),
        })
    }

    /// The registries under whose names imported images are tagged too.
    pub(crate) fn extra_registries(&self) -> Vec<String> {
        let extra = self.airgap_extra_registries.iter().map(|name| name.trim_end_matches('/'));
        extra.chain(self.system_registry()).filter(|name| !name.is_empty()).map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_default_registry_prefixes_the_pause_image_once_and_tags_imports() {
        let mut config = Config::new(Path::new("/data/agent"));
        config.system_default_registry = Some("registry.example/".into());
        config.airgap_extra_registries = vec!["other.example".into()];
        assert_eq!(config.custom_pause_image(), None);
        for given in ["library/pause:3", "registry.example/library/pause:3"] {
            config.pause_image = Some(given.into());
            assert_eq!(config.custom_pause_image().unwrap(), "registry.example/library/pause:3");
        }
        assert_eq!(config.extra_registries(), ["other.example", "registry.example"]);
    }
}
