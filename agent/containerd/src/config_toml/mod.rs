//! Writes containerd's config.toml: Skiff's settings in version 2, which 1.6 to 2.1 read, with the user's merged in.
//!
//! K3s: `pkg/agent/templates`.

mod document;
mod overrides;
#[cfg(test)]
mod tests;

use std::fs::DirBuilder;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use parking_lot::Mutex;
use tracing::warn;

use crate::files::{self, quoted, quoted_path};
use crate::host::Host;
use crate::programs::Programs;
use crate::registries::{self, Redirector, Registries};
use crate::{Config, Error, process};
use document::Document;

const CRI: &str = r#"plugins."io.containerd.grpc.v1.cri""#;
const HEADER: &str =
    "# Written by skiff at every start. Put your own settings into config-v3.toml.d/*.toml.\n";
/// Where containerd serves exec, attach and port-forward on loopback, as under K3s.
const STREAM_PORT: u16 = 10010;

/// The settings, with what was found on this host.
#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) config: Config,
    pub(crate) programs: Programs,
    pub(crate) host: Host,
    /// setpriv, where it can set a parent-death signal.
    pub(crate) setpriv: Option<PathBuf>,
    pub(crate) redirector: Arc<Redirector>,
    applied: Mutex<Applied>,
}

/// What config.toml was last written from.
#[derive(Default)]
struct Applied {
    registries: Registries,
    is_stream_port_taken: bool,
    text: String,
}

impl fmt::Debug for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Applied").finish_non_exhaustive()
    }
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
        let setpriv = process::find_setpriv();
        let mut setup =
            Setup { config, programs, host, setpriv, redirector: Arc::default(), applied: Mutex::default() };
        // Images must be imported into the snapshotter that CRI uses.
        let own = overrides::load(&setup)?;
        if let Some(name) = own.iter().rev().find_map(Document::snapshotter).filter(|name| !name.is_empty()) {
            name.clone_into(&mut setup.host.snapshotter);
        }
        if !own.iter().any(|document| document.has_proxy_plugin(&setup.host.snapshotter)) {
            setup.host.replace_missing_snapshotter(&setup.config)?;
        }
        Ok(setup)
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
        registries::write_hosts(&registries, &self.config, &self.redirector)?;
        registries::write_manifest(&registries, &self.config)?;
        let endpoint = quoted(&format!("unix://{}", self.config.socket().display()));
        let crictl = format!("runtime-endpoint: {endpoint}\nimage-endpoint: {endpoint}\n");
        files::replace(&self.config.crictl_config(), &crictl)?;
        let mut applied = self.applied.lock();
        applied.registries = registries;
        self.write_config_toml(&mut applied)
    }

    /// For a containerd that is about to start. Installers of runtimes write a drop-in, and end it to apply that.
    /// Blocks.
    pub(crate) fn refresh(&self) -> Result<bool, Error> {
        let mut applied = self.applied.lock();
        applied.is_stream_port_taken = TcpListener::bind((Ipv4Addr::LOCALHOST, STREAM_PORT)).is_err();
        self.write_config_toml(&mut applied)
    }

    fn write_config_toml(&self, applied: &mut Applied) -> Result<bool, Error> {
        let path = self.config.config_file();
        let base = Document::parse(&self.render(applied)).map_err(io::Error::other);
        let mut document = base.map_err(Error::io("render", &path))?;
        overrides::load(self)?.into_iter().for_each(|own| document.merge(own));
        document.set_snapshotter(&self.host.snapshotter);
        let reads_hosts = document.resolve_conflicts();
        let text = format!("{HEADER}{}", document.text());
        if text == applied.text {
            return Ok(false);
        }
        if !reads_hosts {
            warn!(
                "mirrors and TLS settings of registries.yaml are ignored: a template or drop-in sets registry.mirrors"
            );
        }
        let changed = files::replace(&path, &text)?;
        applied.text = text;
        Ok(changed)
    }

    /// Without the two `sync_fs`, a power cut soon after a pull leaves an image with empty files for good.
    fn render(&self, applied: &Applied) -> String {
        let Setup { config, programs, host, .. } = self;
        let mut text = format!(
            r#"version = 2
root = {root}
state = {state}
required_plugins = ["io.containerd.grpc.v1.cri"]

[grpc]
address = {socket}
max_send_message_size = {max_reply}

[plugins."io.containerd.service.v1.diff-service"]
sync_fs = true

[plugins."io.containerd.internal.v1.opt"]
path = {root}

[{CRI}]
stream_server_address = "127.0.0.1"
stream_server_port = "{stream_port}"
sandbox_image = {sandbox_image}
image_pull_with_sync_fs = true
enable_selinux = {selinux}
enable_unprivileged_ports = true
enable_unprivileged_icmp = true
enable_cdi = true
device_ownership_from_security_context = {nonroot_devices}
restrict_oom_score_adj = {restrict_oom_score_adj}
disable_apparmor = {disable_apparmor}

[{CRI}.cni]
bin_dir = {cni_bin_dir}
conf_dir = {cni_conf_dir}

[{CRI}.registry]
config_path = {hosts_dir}

[{CRI}.containerd]
disable_snapshot_annotations = {disable_snapshot_annotations}
default_runtime_name = {default_runtime}
"#,
            root = quoted_path(&config.root_dir()),
            state = quoted_path(&config.state_dir),
            stream_port = if applied.is_stream_port_taken { 0 } else { STREAM_PORT },
            max_reply = skiff_cri::MAX_LIST_BYTES,
            socket = quoted_path(&config.socket()),
            sandbox_image = quoted(&config.sandbox_image()),
            selinux = config.selinux,
            nonroot_devices = config.nonroot_devices,
            restrict_oom_score_adj = host.restrict_oom_score_adj,
            disable_apparmor = host.disable_apparmor,
            cni_bin_dir = quoted_path(&programs.cni_bin_dir),
            cni_conf_dir = quoted_path(&config.cni_conf_dir()),
            hosts_dir = quoted_path(&config.hosts_dir()),
            disable_snapshot_annotations = !["stargz", "nix"].contains(&host.snapshotter.as_str()),
            default_runtime = quoted(programs.default_runtime),
        );
        for runtime in &programs.runtimes {
            let table = format!("{CRI}.containerd.runtimes.{}", runtime.handler);
            text += &format!("\n[{table}]\nruntime_type = {}\n", quoted(runtime.runtime_type));
            // gVisor's shim has options of its own.
            if runtime.handler != "runsc" {
                let (program, systemd) = (quoted_path(&runtime.program), host.systemd_cgroup);
                text += &format!("\n[{table}.options]\nBinaryName = {program}\nSystemdCgroup = {systemd}\n");
            }
        }
        if let Some((_, socket)) = host.remote_snapshotter() {
            text +=
                &format!("\n[proxy_plugins.{}]\ntype = 'snapshot'\naddress = '{socket}'\n", host.snapshotter);
        }
        if host.in_user_namespace {
            text += "\n[plugins.'io.containerd.nri.v1.nri']\ndisable = true\n";
        }
        text += "\n[plugins.'io.containerd.service.v1.tasks-service']\n";
        for (class, path) in ["blockio", "rdt"].into_iter().zip(config.class_configs()) {
            text.extend(path.map(|path| format!("{class}_config_file = {}\n", quoted_path(&path))));
        }
        for (registry, auth) in applied.registries.credentials() {
            text += &format!("\n[{CRI}.registry.configs.{}.auth]\n", quoted(registry));
            text.extend(auth.iter().map(|(key, value)| format!("{key} = {}\n", quoted(value))));
        }
        text
    }
}
