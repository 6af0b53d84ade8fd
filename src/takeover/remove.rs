//! `skiff takeover --remove-k3s`.

use std::fs;
use std::path::{Path, PathBuf};

use skiff_control_plane::files;
use skiff_control_plane::layout::Layout;
use skiff_takeover::finished_marker;
use skiff_takeover::remains::{Installation, Remains};

use super::TakeoverArgs;
use super::k3s::K3s;

const STATE_DIR: &str = "/run/k3s";
/// The places of Skiff's units, whose flags may name K3s's files too.
const SERVICE_DIRS: [&str; 3] = ["/etc/systemd/system", "/etc/init.d", "/etc/default"];

pub(super) fn run(args: &TakeoverArgs, k3s: K3s) -> Result<(), String> {
    let shown = args.data_dir.display();
    let taken_over =
        fs::metadata(finished_marker(&Layout::new(&args.data_dir))).and_then(|file| file.modified());
    let taken_over = taken_over.map_err(|error| format!("{shown} has no finished takeover: {error}"))?;
    if !["agent/joined.json", "server/cred/admin.kubeconfig"]
        .iter()
        .any(|name| args.data_dir.join(name).exists())
    {
        return Err(format!("Skiff has not run in {shown} yet: start it and check your workloads first"));
    }
    let installation = Installation {
        data_dir: k3s.data_dir,
        config_dir: k3s.config_dir,
        bin_dir: k3s.bin_dir,
        state_dir: STATE_DIR.into(),
        unit: k3s.unit,
        skiff_dir: args.data_dir.clone(),
        skiff_settings: settings(args)?,
        taken_over,
    };
    let remains = Remains::find(&installation).map_err(|error| error.to_string())?;
    remains.removed.iter().for_each(|path| println!("Remove {}", path.display()));
    remains.relinked.iter().for_each(|path| println!("Link {} to skiff", path.display()));
    remains.kept.iter().for_each(|(path, reason)| println!("Keep {}: {reason}", path.display()));
    if args.dry_run {
        println!("This was a dry run: nothing was changed.");
        return Ok(());
    }
    let skiff = std::env::current_exe().map_err(|error| format!("failed to locate this binary: {error}"))?;
    remains.remove(&skiff).map_err(|error| error.to_string())?;
    println!(
        "Done. Restart Skiff to have K3s's paths, such as k3s.yaml, lead to its own; pods keep running."
    );
    Ok(())
}

/// The text of the files that configure Skiff.
fn settings(args: &TakeoverArgs) -> Result<String, String> {
    let entries = |dir: &Path| -> Vec<PathBuf> {
        fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
    };
    let mut paths: Vec<PathBuf> = SERVICE_DIRS.iter().flat_map(|dir| entries(Path::new(dir))).collect();
    paths.retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("skiff")));
    paths.extend([
        format!("{}.d", args.config.display()).into(),
        args.config.with_file_name("registries.yaml"),
    ]);
    paths.extend(["agent/etc/containerd", "agent/etc/kubelet.conf.d"].map(|name| args.data_dir.join(name)));
    let config = files::read(&args.config)?;
    let mut text =
        config.ok_or_else(|| format!("{} is missing: name Skiff's with --config", args.config.display()))?;
    for path in paths.into_iter().flat_map(|path| if path.is_dir() { entries(&path) } else { vec![path] }) {
        if path.is_file() {
            text.push(b'\n');
            text.extend(files::read(&path)?.unwrap_or_default());
        }
    }
    Ok(String::from_utf8_lossy(&text).into_owned())
}
