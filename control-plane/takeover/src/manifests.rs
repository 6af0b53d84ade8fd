//! The files that users have added to K3s's data directory: manifests, charts, static pods, image archives, and the
//! settings of the kubelet and containerd.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::Error;
use crate::charts::traefik_chart;
use crate::packaged::{ADDONS, METRICS_SERVER};

/// Skiff has the same directories.
pub(crate) const DIRECTORIES: [&str; 6] = [
    "server/manifests",
    "server/static",
    "agent/pod-manifests",
    "agent/images",
    "agent/etc/kubelet.conf.d",
    CONTAINERD,
];
const CONTAINERD: &str = "agent/etc/containerd";
const TRAEFIK: &str = "server/manifests/traefik.yaml";
/// The first version of its chart with Traefik 3.
const TRAEFIK_3_CHART: u32 = 28;
/// Symlinks may form cycles.
const MAX_DEPTH: usize = 10;
const MAX_ENTRIES: usize = 10_000;

/// The files, relative to the data directory.
#[derive(Debug, Default)]
pub struct UserFiles {
    paths: Vec<PathBuf>,
    kept_traefik: Option<String>,
}

impl UserFiles {
    /// Lists those in K3s's data directory, which may be missing. Blocks.
    ///
    /// # Errors
    /// A directory is unreadable, too deep or too large.
    pub fn find(data_dir: &Path) -> Result<UserFiles, Error> {
        let (mut pending, mut files) = (DIRECTORIES.map(PathBuf::from).to_vec(), Vec::new());
        let mut visited = 0;
        while let Some(name) = pending.pop() {
            let path = data_dir.join(&name);
            visited += 1;
            if visited > MAX_ENTRIES || name.iter().count() > MAX_DEPTH {
                let problem =
                    format!("more than {MAX_ENTRIES} files or {MAX_DEPTH} levels, following symlinks");
                return Err(Error::Io(path, std::io::Error::other(problem)));
            }
            if path.is_dir() {
                for entry in fs::read_dir(&path).map_err(Error::io(&path))? {
                    pending.push(name.join(entry.map_err(Error::io(&path))?.file_name()));
                }
            } else if path.is_file() {
                files.push(name);
            }
        }
        files.sort();
        // Skiff writes these for its own containerd.
        let rendered = ["config.toml", "certs.d"].map(|name| Path::new(CONTAINERD).join(name));
        files.retain(|name| !is_packaged(name) && !rendered.iter().any(|own| name.starts_with(own)));
        let mut found = UserFiles { paths: files, kept_traefik: None };
        if !found.skipped().contains("traefik") {
            let manifest =
                skiff_control_plane::files::read(&data_dir.join(TRAEFIK)).map_err(Error::Convert)?;
            let manifest = String::from_utf8_lossy(manifest.as_deref().unwrap_or_default());
            let major = |chart: &str| chart.split('.').next()?.parse::<u32>().ok();
            let old = traefik_chart(&manifest)
                .filter(|chart| major(chart).is_some_and(|major| major < TRAEFIK_3_CHART));
            found.kept_traefik = old.map(str::to_owned);
        }
        Ok(found)
    }

    /// Their paths.
    pub fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// The version of K3s's chart if that has Traefik 2. [`UserFiles::copy`] then adds a `.skip` file for Skiff's.
    pub fn kept_traefik(&self) -> Option<&str> {
        self.kept_traefik.as_deref()
    }

    /// The names of the Addons that have a `.skip` file. metrics-server's count as one, since none works alone.
    pub fn skipped(&self) -> BTreeSet<String> {
        let names = self.paths.iter().filter_map(|path| path.file_name()?.to_str()?.strip_suffix(".skip"));
        let mut names: BTreeSet<&str> = names.filter_map(|name| name.split('.').next()).collect();
        if METRICS_SERVER.iter().any(|addon| names.contains(addon)) {
            names.extend(METRICS_SERVER);
        }
        names.extend(self.kept_traefik.as_ref().map(|_| "traefik"));
        names.into_iter().map(str::to_owned).collect()
    }

    /// Copies them durably from one data directory to another. Blocks.
    ///
    /// # Errors
    /// A file operation failed.
    pub fn copy(&self, from: &Path, to: &Path) -> Result<(), Error> {
        if self.kept_traefik.is_some() {
            skiff_control_plane::files::write(&to.join(format!("{TRAEFIK}.skip")), b"")
                .map_err(Error::Convert)?;
        }
        for name in &self.paths {
            let (from, to) = (from.join(name), to.join(name));
            skiff_control_plane::files::make_dir(skiff_control_plane::files::folder_of(&to))
                .map_err(Error::Convert)?;
            // A link may lead both paths to one file, which a copy would truncate.
            let identity = |path: &Path| fs::metadata(path).map(|file| (file.dev(), file.ino()));
            if identity(&to).ok() == Some(identity(&from).map_err(Error::io(&from))?) {
                continue;
            }
            fs::copy(&from, &to).map_err(Error::io(&from))?;
            fs::File::open(&to).and_then(|file| file.sync_all()).map_err(Error::io(&to))?;
        }
        Ok(())
    }
}

/// Compares two files in pieces, since an image archive may be larger than the memory. Blocks.
///
/// # Errors
/// One cannot be read.
pub fn are_equal(one: &Path, other: &Path) -> io::Result<bool> {
    let (mut one, mut other) = (BufReader::new(fs::File::open(one)?), BufReader::new(fs::File::open(other)?));
    loop {
        let (left, right) = (one.fill_buf()?, other.fill_buf()?);
        let length = left.len().min(right.len());
        if length == 0 || left[..length] != right[..length] {
            return Ok(left == right);
        }
        one.consume(length);
        other.consume(length);
    }
}

/// Whether K3s writes a file itself at every start. Its charts are copied all the same: any HelmChart may name them.
pub(crate) fn is_packaged(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    match (path.parent().and_then(Path::to_str).unwrap_or_default(), name.strip_suffix(".yaml")) {
        ("server/manifests" | "server/manifests/metrics-server", Some(addon)) => {
            ADDONS.contains(&addon) || ["traefik", "runtimes"].contains(&addon)
        }
        ("agent/etc/kubelet.conf.d", _) => ["00-k3s-defaults.conf", "10-cli-config.conf"].contains(&name),
        ("agent/etc/kubelet.conf.d/20-cli-config-dir", _) => true,
        ("agent/images", _) => name == ".cache.json",
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_users_files_are_found_and_a_cycle_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let users = [
            "agent/etc/containerd/config-v3.toml.tmpl",
            "agent/etc/kubelet.conf.d/50-mine.conf",
            "agent/images/a.tar",
            "server/manifests/apps/traefik.yaml",
            "server/manifests/coredns.yaml.skip",
            "server/static/charts/traefik-1+up1.tgz",
        ];
        let packaged = [
            "server/manifests/coredns.yaml",
            "agent/etc/containerd/config.toml",
            "agent/etc/kubelet.conf.d/00-k3s-defaults.conf",
            "server/tls/a.key",
        ];
        for name in users.iter().chain(&packaged) {
            skiff_control_plane::files::write(&dir.path().join(name), b"").unwrap();
        }
        let found = UserFiles::find(dir.path()).unwrap();
        assert_eq!(found.paths(), users.map(PathBuf::from));
        assert_eq!(found.skipped(), BTreeSet::from(["coredns".to_owned()]));
        std::os::unix::fs::symlink(".", dir.path().join("server/manifests/again")).unwrap();
        assert!(UserFiles::find(dir.path()).unwrap_err().to_string().contains("following symlinks"));
    }

    #[test]
    fn traefik_2_is_kept_and_traefik_3_is_not() {
        for (chart, is_kept) in [("27.0.201+up27.0.2", true), ("34.2.1+up34.2.0", false)] {
            let dir = tempfile::tempdir().unwrap();
            let (from, to) = (dir.path().join("k3s"), dir.path().join("skiff"));
            let lines = ["traefik-crd", "traefik"]
                .map(|name| format!("chart: https://a/static/charts/{name}-{chart}.tgz\n"));
            skiff_control_plane::files::write(&from.join(TRAEFIK), lines.concat().as_bytes()).unwrap();
            let found = UserFiles::find(&from).unwrap();
            found.copy(&from, &to).unwrap();
            assert_eq!(found.kept_traefik(), is_kept.then_some(chart));
            assert_eq!(to.join("server/manifests/traefik.yaml.skip").exists(), is_kept);
        }
    }

    #[test]
    fn a_skip_file_keeps_the_whole_of_metrics_server() {
        let paths = vec!["server/manifests/metrics-server/metrics-server-deployment.yaml.skip".into()];
        let skipped = UserFiles { paths, kept_traefik: None }.skipped();
        assert!(skipped.contains("aggregated-metrics-reader") && !skipped.contains("local-storage"));
    }

    #[test]
    fn a_file_that_both_directories_share_keeps_its_contents() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("k3s"), dir.path().join("skiff"));
        skiff_control_plane::files::write(&from.join("agent/images/a.tar"), b"image").unwrap();
        fs::create_dir_all(to.join("agent")).unwrap();
        std::os::unix::fs::symlink(from.join("agent/images"), to.join("agent/images")).unwrap();
        UserFiles::find(&from).unwrap().copy(&from, &to).unwrap();
        assert_eq!(fs::read(from.join("agent/images/a.tar")).unwrap(), b"image");
    }
}
