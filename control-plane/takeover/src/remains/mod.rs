//! Removes what K3s has installed on a host that Skiff has taken over. K3s: `k3s-uninstall.sh`, which also deletes
//! volumes, and what Skiff's pods run on.
//!
//! Only files that K3s itself writes are removed, by name, and those of which Skiff has an equal copy. No symlink is
//! followed and no mount entered.

mod in_use;
mod installation;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::Error;
use crate::manifests::{self, are_equal};

const DATASTORE: [&str; 4] =
    ["server/db/etcd", "server/db/state.db", "server/db/state.db-wal", "server/db/state.db-shm"];
/// What else K3s writes in its data directory. `server/token` stays, since K3s's snapshots need it.
const GENERATED: [&str; 15] = [
    "agent/containerd",
    "agent/etc/cni/net.d/10-flannel.conflist",
    "agent/etc/crictl.yaml",
    "agent/etc/flannel",
    "agent/etc/k3s-agent-load-balancer.json",
    "agent/etc/k3s-api-server-agent-load-balancer.json",
    "agent/etc/resolv.conf",
    "data/.lock",
    "server/agent-token",
    "server/cred",
    "server/etc/cloud-config.yaml",
    "server/etc/egress-selector-config.yaml",
    "server/kine.sock",
    "server/node-token",
    "server/tls",
];
/// Its certificates, keys and kubeconfigs in `agent`, without their extensions.
const CREDENTIALS: [&str; 9] = [
    "client-ca",
    "client-k3s-controller",
    "client-kube-proxy",
    "client-kubelet",
    "k3scontroller",
    "kubelet",
    "kubeproxy",
    "server-ca",
    "serving-kubelet",
];
/// The directories whose entries are judged one by one.
const SEARCHED: [&str; 6] = ["agent", "data", "data/cni", "server", "server/db", "server/etc"];
const TOOLS: [&str; 3] = ["kubectl", "crictl", "ctr"];

/// Where K3s and Skiff are on a host.
#[derive(Debug)]
pub struct Installation {
    /// K3s's data directory.
    pub data_dir: PathBuf,
    /// The directory of its config file.
    pub config_dir: PathBuf,
    /// That of its program and scripts.
    pub bin_dir: PathBuf,
    /// That of its containerd's socket and state.
    pub state_dir: PathBuf,
    /// Its systemd unit.
    pub unit: Option<PathBuf>,
    /// Skiff's data directory.
    pub skiff_dir: PathBuf,
    /// The text of Skiff's settings. What they name stays.
    pub skiff_settings: String,
    /// When the takeover was made.
    pub taken_over: SystemTime,
}

/// Why something stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Kept {
    /// Volumes, snapshots, and whatever else users have put there.
    #[error("your data or settings, of which Skiff has no copy")]
    Unknown,
    /// A setting of Skiff names it or something in it.
    #[error("Skiff's settings name it")]
    Named,
    /// It or something in it is mounted.
    #[error("it is mounted, on the host or into a pod")]
    Mounted,
    /// It leads out of K3s's data directory.
    #[error("it is a symlink")]
    Symlink,
}

/// What a removal does.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Remains {
    /// What is removed, in order.
    pub removed: Vec<PathBuf>,
    /// The symlinks to `k3s`, which will lead to Skiff.
    pub relinked: Vec<PathBuf>,
    /// What stays.
    pub kept: Vec<(PathBuf, Kept)>,
    /// Directories that go if they are empty by then, innermost first.
    directories: Vec<PathBuf>,
}

impl Remains {
    /// Finds them. It changes nothing, and blocks.
    ///
    /// # Errors
    /// K3s or one of its pods runs, K3s has run since the takeover, or a directory is unreadable.
    pub fn find(k3s: &Installation) -> Result<Remains, Error> {
        Search::run(k3s, Path::new("/proc"))
    }

    /// Removes them. `skiff` is this program. Blocks.
    ///
    /// # Errors
    /// A file operation failed; a second removal goes on from there.
    pub fn remove(&self, skiff: &Path) -> Result<(), Error> {
        for link in &self.relinked {
            fs::remove_file(link)
                .and_then(|()| std::os::unix::fs::symlink(skiff, link))
                .map_err(Error::io(link))?;
        }
        for path in &self.removed {
            let removed = if is_directory(path) { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            removed.map_err(Error::io(path))?;
        }
        self.directories.iter().for_each(|directory| _ = fs::remove_dir(directory));
        Ok(())
    }
}

struct Search<'a> {
    k3s: &'a Installation,
    /// K3s's data directory, without symlinks.
    root: PathBuf,
    mounted: BTreeSet<PathBuf>,
    /// The paths in Skiff's settings, as they are written and without symlinks.
    named: Vec<PathBuf>,
    found: Remains,
}

impl Search<'_> {
    fn run(k3s: &Installation, proc: &Path) -> Result<Remains, Error> {
        let (root, program) = (resolved(&k3s.data_dir), resolved(&k3s.bin_dir).join("k3s"));
        in_use::check_stopped(proc, &[root.join("data"), program.clone()])?;
        let written = DATASTORE.iter().chain(&["server/db/etcd/member/snap/db"]).map(|name| root.join(name));
        for path in written {
            if fs::metadata(&path).and_then(|file| file.modified()).is_ok_and(|time| time > k3s.taken_over) {
                return Err(Error::NewerData(path));
            }
        }
        let words =
            k3s.skiff_settings.split(|char: char| char.is_whitespace() || "\"',=:[]{}".contains(char));
        let paths = words.filter(|word| word.starts_with('/')).map(PathBuf::from);
        // A directory of Skiff's may be a symlink to K3s's.
        let own = GENERATED.iter().chain(&manifests::DIRECTORIES).map(|name| k3s.skiff_dir.join(name));
        let named = paths.chain(own).flat_map(|path| [resolved(&path), path]).collect();
        let mut search =
            Search { k3s, root, mounted: in_use::mounted(proc)?, named, found: Remains::default() };

        // The scripts go first, since they would harm Skiff, and the unit last, since it names the directories.
        let service =
            k3s.unit.as_deref().and_then(Path::file_stem).unwrap_or("k3s".as_ref()).to_string_lossy();
        for script in [
            &format!("{service}-uninstall.sh"),
            "k3s-uninstall.sh",
            "k3s-agent-uninstall.sh",
            "k3s-killall.sh",
        ] {
            search.remove_unless_symlink(k3s.bin_dir.join(script));
        }
        search.remove_unless_symlink(resolved(&k3s.state_dir).join("containerd"));
        search.remove_unless_symlink(k3s.config_dir.join("k3s.yaml"));
        if search.root.exists() {
            search.visit(Path::new(""))?;
        }
        let tools = TOOLS.iter().map(|name| k3s.bin_dir.join(name));
        search.found.relinked = tools.filter(|link| link.is_symlink() && resolved(link) == program).collect();
        search.remove_unless_symlink(program);
        if let Some(unit) = &k3s.unit {
            let enabled =
                unit.with_file_name("multi-user.target.wants").join(unit.file_name().unwrap_or_default());
            search.found.removed.extend(enabled.is_symlink().then_some(enabled));
            search.remove_unless_symlink(unit.with_extension("service.env"));
            search.remove_unless_symlink(unit.clone());
        }
        Ok(search.found)
    }

    fn remove_unless_symlink(&mut self, path: PathBuf) {
        if path.exists() && !path.is_symlink() && !self.found.removed.contains(&path) {
            self.remove(path);
        }
    }

    fn remove(&mut self, path: PathBuf) {
        match self.in_use(&path) {
            Some(reason) => self.found.kept.push((path, reason)),
            None => self.found.removed.push(path),
        }
    }

    fn in_use(&self, path: &Path) -> Option<Kept> {
        // A whole directory that a pod or a setting names is in use. `agent` or `server` is rather a disk of its own.
        let is_above = |used: &PathBuf| {
            path.starts_with(used) && used.strip_prefix(&self.root).is_ok_and(|name| name.iter().count() > 1)
        };
        let overlaps = |used: &PathBuf| used.starts_with(path) || is_above(used);
        let mounted = self.mounted.iter().any(overlaps).then_some(Kept::Mounted);
        mounted.or(self.named.iter().any(overlaps).then_some(Kept::Named))
    }

    /// Judges the entries of a directory, by its name in the data directory.
    fn visit(&mut self, directory: &Path) -> Result<(), Error> {
        let full = self.root.join(directory);
        let entries = fs::read_dir(&full).and_then(|entries| {
            entries
                .map(|entry| Ok(directory.join(entry?.file_name())))
                .collect::<std::io::Result<BTreeSet<_>>>()
        });
        for name in entries.map_err(Error::io(&full))? {
            let path = self.root.join(&name);
            let is_searched = is_among(&name, &SEARCHED)
                || manifests::DIRECTORIES.iter().chain(&["agent/etc"]).any(|parent| name.starts_with(parent));
            if path.is_symlink() {
                let target = resolved(&path);
                if target.starts_with(&self.root) && (name.starts_with("data") || is_generated(&name)) {
                    self.remove(path);
                } else if !target.starts_with(resolved(&self.k3s.skiff_dir)) {
                    self.found.kept.push((path, Kept::Symlink));
                }
            } else if is_generated(&name)
                || manifests::is_rendered(&self.root, &name)
                || self.is_copied(&name)
            {
                self.remove(path);
            } else if is_searched && path.is_dir() {
                self.visit(&name)?;
            } else {
                self.found.kept.push((path, Kept::Unknown));
            }
        }
        if self.in_use(&full).is_none() && !directory.as_os_str().is_empty() {
            self.found.directories.push(full);
        }
        Ok(())
    }

    /// Whether Skiff has an equal file of its own.
    fn is_copied(&self, name: &Path) -> bool {
        let (original, copy) = (self.root.join(name), self.k3s.skiff_dir.join(name));
        let identity = |path: &Path| {
            fs::metadata(path).ok().filter(fs::Metadata::is_file).map(|file| (file.dev(), file.ino()))
        };
        manifests::DIRECTORIES.iter().any(|parent| name.starts_with(parent))
            && identity(&original).zip(identity(&copy)).is_some_and(|(original, copy)| original != copy)
            && are_equal(&original, &copy).unwrap_or(false)
    }
}

/// Whether K3s itself writes the file or directory of this name.
fn is_generated(name: &Path) -> bool {
    let [stem, extension] =
        [name.file_stem(), name.extension()].map(|part| part.unwrap_or_default().to_string_lossy());
    let is_own = match name.parent().and_then(Path::to_str) {
        // Its unpacked programs, by their checksum.
        Some("data") => stem.len() == 64 && stem.bytes().all(|byte| byte.is_ascii_hexdigit()),
        Some("agent") => CREDENTIALS.contains(&&*stem) && ["crt", "key", "kubeconfig"].contains(&&*extension),
        _ => false,
    };
    is_own || is_among(name, &DATASTORE) || is_among(name, &GENERATED) || manifests::is_packaged(name)
}

fn is_among(name: &Path, names: &[&str]) -> bool {
    name.to_str().is_some_and(|name| names.contains(&name))
}

fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir())
}

fn resolved(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
