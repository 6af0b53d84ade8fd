//! The user's settings of containerd: a template, then drop-ins. K3s: `writeContainerdConfig`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};
use skiff_apimachinery::template;
use tracing::{debug, warn};

use super::Setup;
use super::document::Document;
use crate::{Error, files, process};

/// The first that exists counts.
const TEMPLATES: [&str; 2] = ["config-v3.toml.tmpl", "config.toml.tmpl"];
/// Empty, since what a template renders is merged over the base anyway.
const BASE: &str = r#"{{define "base"}}{{end}}"#;
const DROP_IN_DIRS: [&str; 2] = ["config.toml.d", "config-v3.toml.d"];

/// Reads them, in the order in which they apply. Blocks.
pub(super) fn load(setup: &Setup) -> Result<Vec<Document>, Error> {
    let etc = setup.config.etc_dir();
    let dirs = DROP_IN_DIRS.map(|name| etc.join(name));
    let template = TEMPLATES.iter().map(|name| etc.join(name)).find(|path| path.exists());
    let mut documents = Vec::new();
    for path in template.iter().cloned().chain(dirs.iter().flat_map(|dir| drop_ins(dir))) {
        let mut text = files::read_text(&path).map_err(Error::io("read", &path))?;
        let mut action = "parse";
        if template.as_ref() == Some(&path) {
            let rendered =
                template::render(&format!("{BASE}{text}"), &template_data(setup)).map_err(io::Error::other);
            (text, action) = (rendered.map_err(Error::io("render", &path))?, "parse the output of");
        }
        let mut document =
            Document::parse(&text).map_err(io::Error::other).map_err(Error::io(action, &path))?;
        if document.is_version_3() && is_containerd_1(setup) {
            warn!("{} is ignored: settings of version 3 need containerd 2", path.display());
            continue;
        }
        // A node may well keep its own data where K3s does.
        if !setup.config.agent_dir.starts_with(crate::k3s_paths::DATA_DIR) {
            let keys = document.remove_k3s_paths();
            if !keys.is_empty() {
                debug!("{}: using Skiff's paths in place of K3s's for {}", path.display(), keys.join(", "));
            }
        }
        let is_drop_in = |import: &Path| dirs.iter().any(|dir| import.parent() == Some(dir));
        document.resolve_imports(path.parent().unwrap_or(&etc), is_drop_in);
        documents.push(document);
    }
    Ok(documents)
}

fn drop_ins(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut paths: Vec<PathBuf> =
        entries.filter(|path| path.extension().is_some_and(|end| end.eq_ignore_ascii_case("toml"))).collect();
    paths.sort();
    paths
}

fn is_containerd_1(setup: &Setup) -> bool {
    let version = process::output_of(&setup.programs.containerd, &["--version"]).unwrap_or_default();
    version.split_whitespace().any(|word| word.trim_start_matches('v').starts_with("1."))
}

/// K3s: `templates.ContainerdConfig`, with the fields that its own templates have used.
fn template_data(setup: &Setup) -> Value {
    let Setup { config, programs, host, .. } = setup;
    let text = |path: &Path| path.display().to_string();
    let extra = programs.runtimes.iter().filter(|runtime| !["runc", "runsc"].contains(&runtime.handler));
    let extra: Map<String, Value> = extra
        .map(|runtime| {
            let fields = json!({"RuntimeType": runtime.runtime_type, "BinaryName": text(&runtime.program)});
            (runtime.handler.to_owned(), fields)
        })
        .collect();
    let [blockio, rdt] = config.class_configs().map(|path| path.as_deref().map(text).unwrap_or_default());
    let containerd = json!({
        "Address": text(&config.socket()),
        "Root": text(&config.root_dir()),
        "State": text(&config.state_dir),
        "Opt": text(&config.root_dir()),
        "Log": text(&config.log_file()),
        "Config": text(&config.config_file()),
        "Template": text(&config.etc_dir()),
        "Registry": text(&config.hosts_dir()),
        "BlockIOConfig": blockio,
        "RDTConfig": rdt,
        "Debug": config.debug,
    });
    // K3s names no directories for another CNI, and templates then add their own.
    let cni = |path: &Path| if config.external_cni { String::new() } else { text(path) };
    let agent = json!({
        "NodeName": config.node_name,
        "PauseImage": config.sandbox_image(),
        "Snapshotter": host.snapshotter,
        "CNIBinDir": cni(&programs.cni_bin_dir),
        "CNIConfDir": cni(&config.cni_conf_dir()),
        "ImageServiceSocket": "",
        "Systemd": host.systemd_cgroup,
        "SystemDefaultRegistry": config.system_registry().unwrap_or_default(),
    });
    json!({
        "Program": "skiff",
        "NodeConfig": {
            "Containerd": containerd,
            "AgentConfig": agent,
            "SELinux": config.selinux,
            "NoFlannel": config.external_cni,
            "DefaultRuntime": config.default_runtime.as_deref().unwrap_or_default(),
        },
        "DisableCgroup": false,
        "SystemdCgroup": host.systemd_cgroup,
        "IsRunningInUserNS": host.in_user_namespace,
        "EnableUnprivileged": true,
        "SELinuxEnabled": config.selinux,
        "NoDefaultEndpoint": config.disable_default_registry_endpoint,
        "NonrootDevices": config.nonroot_devices,
        "ExtraRuntimes": extra,
        // registries.yaml applies whatever the template says, so there is nothing for it to repeat.
        "PrivateRegistryConfig": {"Mirrors": {}, "Configs": {}, "Auths": {}},
    })
}
