//! The files that users have added to K3s's data directory: manifests, charts, static pods and image archives.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::Error;
use crate::packaged::ADDONS;

/// Skiff has the same directories.
const DIRECTORIES: [&str; 4] = ["server/manifests", "server/static", "agent/pod-manifests", "agent/images"];
/// Symlinks may form cycles.
const MAX_DEPTH: usize = 10;
const MAX_ENTRIES: usize = 10_000;

/// The files, relative to the data directory.
#[derive(Debug, Default)]
pub struct UserFiles(Vec<PathBuf>);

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
        let mut found = UserFiles(files);
        let skipped = found.skipped();
        found.0.retain(|name| !is_packaged(name, &skipped));
        Ok(found)
    }

    /// Their paths.
    pub fn paths(&self) -> &[PathBuf] {
        &self.0
    }

    /// The names of the Addons that have a `.skip` file.
    pub fn skipped(&self) -> BTreeSet<String> {
        let names = self.0.iter().filter_map(|path| path.file_name()?.to_str()?.strip_suffix(".skip"));
        names.filter_map(|name| name.split('.').next()).map(str::to_owned).collect()
    }

    /// Copies them durably from one data directory to another. Blocks.
    ///
    /// # Errors
    /// A file operation failed.
    pub fn copy(&self, from: &Path, to: &Path) -> Result<(), Error> {
        for name in &self.0 {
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

/// Whether K3s writes a file itself at every start.
fn is_packaged(path: &Path, skipped: &BTreeSet<String>) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    match (path.parent().and_then(Path::to_str).unwrap_or_default(), name.strip_suffix(".yaml")) {
        ("server/manifests" | "server/manifests/metrics-server", Some(addon)) => {
            ADDONS.contains(&addon) || ["traefik", "runtimes"].contains(&addon)
        }
        // A HelmChart that nothing replaces still names these.
        ("server/static/charts", _) => {
            name.starts_with("traefik-") && name.contains("+up") && !skipped.contains("traefik")
        }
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
            "agent/images/a.tar",
            "server/manifests/apps/traefik.yaml",
            "server/manifests/coredns.yaml.skip",
        ];
        let packaged =
            ["server/manifests/coredns.yaml", "server/static/charts/traefik-1+up1.tgz", "server/tls/a.key"];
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
