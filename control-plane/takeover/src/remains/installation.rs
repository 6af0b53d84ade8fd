//! Finds K3s and Skiff on a host after a takeover.

use std::fs;
use std::path::{Path, PathBuf};

use skiff_control_plane::files;
use skiff_control_plane::layout::Layout;

use super::Installation;
use crate::k3s::K3s;
use crate::options::Options;
use crate::target::finished_marker;

const STATE_DIR: &str = "/run/k3s";
/// The places of Skiff's units, whose flags may name K3s's files too.
const SERVICE_DIRS: [&str; 3] = ["/etc/systemd/system", "/etc/init.d", "/etc/default"];

impl Installation {
    /// That of this host. Fails unless a takeover has finished, and Skiff has run since.
    pub fn of(k3s: K3s, options: &Options) -> Result<Installation, String> {
        let shown = options.data_dir.display();
        let taken_over =
            fs::metadata(finished_marker(&Layout::new(&options.data_dir))).and_then(|file| file.modified());
        let taken_over = taken_over.map_err(|error| format!("{shown} has no finished takeover: {error}"))?;
        if !["agent/joined.json", "server/cred/admin.kubeconfig"]
            .iter()
            .any(|name| options.data_dir.join(name).exists())
        {
            return Err(format!("Skiff has not run in {shown} yet: start it and check your workloads first"));
        }
        Ok(Installation {
            data_dir: k3s.data_dir,
            config_dir: k3s.config_dir,
            bin_dir: k3s.bin_dir,
            state_dir: STATE_DIR.into(),
            unit: k3s.unit,
            skiff_dir: options.data_dir.clone(),
            skiff_settings: settings(options)?,
            taken_over,
        })
    }
}

/// The text of the files that configure Skiff.
fn settings(options: &Options) -> Result<String, String> {
    let entries = |dir: &Path| -> Vec<PathBuf> {
        fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
    };
    let mut paths: Vec<PathBuf> = SERVICE_DIRS.iter().flat_map(|dir| entries(Path::new(dir))).collect();
    paths.retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("skiff")));
    paths.extend([
        format!("{}.d", options.config.display()).into(),
        options.config.with_file_name("registries.yaml"),
    ]);
    paths
        .extend(["agent/etc/containerd", "agent/etc/kubelet.conf.d"].map(|name| options.data_dir.join(name)));
    let config = files::read(&options.config)?;
    let mut text = config
        .ok_or_else(|| format!("{} is missing: name Skiff's with --config", options.config.display()))?;
    for path in paths.into_iter().flat_map(|path| if path.is_dir() { entries(&path) } else { vec![path] }) {
        if path.is_file() {
            text.push(b'\n');
            text.extend(files::read(&path)?.unwrap_or_default());
        }
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}
