//! Writes containerd's config.toml, in version 2, which 1.6 to 2.1 read. K3s: `pkg/agent/templates`.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use tracing::warn;

use crate::files::{self, quoted, quoted_path};
use crate::host::Host;
use crate::programs::{Programs, RUNC_V2};
use crate::registries::{self, Registries};
use crate::{Config, Error, images, process};

const CRI: &str = r#"plugins."io.containerd.grpc.v1.cri""#;
const DROP_IN_DIR: &str = "config.toml.d";
/// What K3s reads beside its config.toml.
const NOT_HONOURED: [&str; 3] = ["config.toml.tmpl", "config-v3.toml.tmpl", "config-v3.toml.d"];

/// The settings, with what was found on this host.
#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) config: Config,
    pub(crate) programs: Programs,
    pub(crate) host: Host,
    /// setpriv, where it can set a parent-death signal.
    pub(crate) setpriv: Option<PathBuf>,
    drop_ins: Vec<PathBuf>,
}

impl Setup {
    /// Blocks.
    pub(crate) fn detect(config: Config) -> Result<Setup, Error> {
        let programs = Programs::find(&config)?;
        // Pods in user namespaces must pass through both.
        for dir in [config.root_dir(), config.state_dir.clone()] {
            DirBuilder::new().recursive(true).mode(0o711).create(&dir).map_err(Error::io("create", &dir))?;
        }
        let host = Host::detect(&config)?;
        let drop_ins = drop_ins(&config, &programs);
        Ok(Setup { config, programs, host, setpriv: process::find_setpriv(), drop_ins })
    }

    /// The text of registries.yaml; empty where there is none. Blocks.
    pub(crate) fn read_registries(&self) -> Result<String, Error> {
        let path = &self.config.private_registry;
        match files::read_text(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            text => text.map_err(Error::io("read", path)),
        }
    }

    /// Writes config.toml, the hosts.toml files and crictl.yaml. Tells whether config.toml has changed. Blocks.
    pub(crate) fn write(&self, registries: &str) -> Result<bool, Error> {
        let path = &self.config.private_registry;
        let registries = Registries::parse(registries)
            .map_err(|source| Error::Registries { path: path.clone(), source })?;
        for warning in &registries.warnings {
            warn!("{}: {warning}", path.display());
        }
        registries::write_hosts(&registries, &self.config)?;
        let endpoint = quoted(&format!("unix://{}", self.config.socket().display()));
        let crictl = format!("runtime-endpoint: {endpoint}\nimage-endpoint: {endpoint}\n");
        files::replace(&self.config.crictl_config(), &crictl)?;
        files::replace(&self.config.config_file(), &self.render(&registries))
    }

    fn render(&self, registries: &Registries) -> String {
        let Setup { config, programs, host, .. } = self;
        let mut text = format!(
            r#"# Written by skiff at every start. Put your own settings into {DROP_IN_DIR}/*.toml.
version = 2
root = {root}
state = {state}
imports = [{imports}]
required_plugins = ["io.containerd.grpc.v1.cri"]

[grpc]
address = {socket}

[plugins."io.containerd.internal.v1.opt"]
path = {root}

[{CRI}]
stream_server_address = "127.0.0.1"
stream_server_port = "0"
sandbox_image = {sandbox_image}
enable_selinux = {selinux}
enable_unprivileged_ports = true
enable_unprivileged_icmp = true
device_ownership_from_security_context = {nonroot_devices}
restrict_oom_score_adj = {restrict_oom_score_adj}
disable_apparmor = {disable_apparmor}

[{CRI}.cni]
bin_dir = {cni_bin_dir}
conf_dir = {cni_conf_dir}

[{CRI}.registry]
config_path = {hosts_dir}

[{CRI}.containerd]
snapshotter = {snapshotter}
default_runtime_name = {default_runtime}
"#,
            root = quoted_path(&config.root_dir()),
            state = quoted_path(&config.state_dir),
            imports = self.drop_ins.iter().map(|path| quoted_path(path)).collect::<Vec<_>>().join(", "),
            socket = quoted_path(&config.socket()),
            sandbox_image = quoted(&config.custom_pause_image().unwrap_or_else(images::pause_image_name)),
            selinux = config.selinux,
            nonroot_devices = config.nonroot_devices,
            restrict_oom_score_adj = host.restrict_oom_score_adj,
            disable_apparmor = host.disable_apparmor,
            cni_bin_dir = quoted_path(&programs.cni_bin_dir),
            cni_conf_dir = quoted_path(&config.cni_conf_dir()),
            hosts_dir = quoted_path(&config.hosts_dir()),
            snapshotter = quoted(&host.snapshotter),
            default_runtime = quoted(programs.default_runtime),
        );
        for runtime in &programs.runtimes {
            let table = format!("{CRI}.containerd.runtimes.{}", runtime.handler);
            text += &format!("\n[{table}]\nruntime_type = {}\n", quoted(runtime.runtime_type));
            if runtime.runtime_type == RUNC_V2 {
                let (program, systemd) = (quoted_path(&runtime.program), host.systemd_cgroup);
                text += &format!("\n[{table}.options]\nBinaryName = {program}\nSystemdCgroup = {systemd}\n");
            }
        }
        for (registry, auth) in registries.credentials() {
            text += &format!("\n[{CRI}.registry.configs.{}.auth]\n", quoted(registry));
            text.extend(auth.iter().map(|(key, value)| format!("{key} = {}\n", quoted(value))));
        }
        text
    }
}

/// The user's files that containerd is to merge into ours; warns of those that it will not.
fn drop_ins(config: &Config, programs: &Programs) -> Vec<PathBuf> {
    let dir = config.etc_dir().join(DROP_IN_DIR);
    for path in NOT_HONOURED.map(|name| config.etc_dir().join(name)).iter().filter(|path| path.exists()) {
        warn!("{} is ignored: put settings of version 2 into {}/*.toml", path.display(), dir.display());
    }
    let entries = fs::read_dir(&dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut paths: Vec<PathBuf> =
        entries.filter(|path| path.extension().is_some_and(|end| end.eq_ignore_ascii_case("toml"))).collect();
    paths.sort();
    // 1.x would replace a plugin's whole section, and with it all that is written here.
    let is_v1 = |version: String| {
        version.split_whitespace().any(|word| word.trim_start_matches('v').starts_with("1."))
    };
    if !paths.is_empty() && process::output_of(&programs.containerd, &["--version"]).is_some_and(is_v1) {
        warn!("{} is ignored: merging it needs containerd 2", dir.display());
        paths.clear();
    }
    paths
}
