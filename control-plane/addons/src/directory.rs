//! Finds the manifest files in a directory tree.
//!
//! Upstream: `listFiles` in K3s's `pkg/deploy`.

use std::collections::{HashMap, HashSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tokio::task::spawn_blocking;

/// The deepest subdirectory; symlinks may form cycles.
const MAX_DEPTH: usize = 8;
/// The entries that one scan visits; symlinks may lead to each many times.
const MAX_ENTRIES: usize = 10_000;

/// The manifests directory.
#[derive(Clone)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    /// The components named by `--disable`.
    pub(crate) disabled: Vec<String>,
}

/// A manifest file.
#[derive(Debug, Clone)]
pub(crate) struct File {
    pub(crate) path: PathBuf,
    pub(crate) stamp: Stamp,
    /// Its objects are to be deleted, and it too unless it is `linked`.
    pub(crate) disabled: bool,
    /// It is reached through a symlink to a directory, and so lies outside the data directory.
    pub(crate) linked: bool,
    /// The other files of its Addon, which are not applied.
    pub(crate) shadowed: Vec<String>,
}

/// What shows that a file has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stamp {
    modified: SystemTime,
    len: u64,
    /// Device and inode: a symlink may be pointed at a file of the same time and length, as in the Nix store.
    file: (u64, u64),
    /// The ctime, which `cp -p` and `rsync -t` cannot preserve.
    changed: (i64, i64),
}

impl File {
    /// Whether its content may have changed. Some file systems keep no times, and report the epoch.
    pub(crate) fn has_changed(&self, now: &File) -> bool {
        self.stamp != now.stamp
            || self.shadowed != now.shadowed
            || now.stamp.modified == SystemTime::UNIX_EPOCH
    }

    /// The name of its Addon: its own up to the first dot.
    pub(crate) fn addon(&self) -> &str {
        stem(&self.path)
    }
}

impl Directory {
    /// The files to apply or delete, sorted by path. `sources` has the file that each Addon was last applied from.
    ///
    /// # Errors
    /// Those of the file system. A missing directory counts as empty.
    pub(crate) async fn files(&self, sources: HashMap<String, PathBuf>) -> io::Result<Vec<File>> {
        let directory = self.clone();
        spawn_blocking(move || directory.read(&sources)).await.map_err(io::Error::other)?
    }

    fn read(&self, sources: &HashMap<String, PathBuf>) -> io::Result<Vec<File>> {
        let mut found = Vec::new();
        match walk(&self.path, MAX_DEPTH, &mut 0, &mut found) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            walked => walked?,
        }
        found.sort_by(|one, other| one.0.cmp(&other.0));
        let skipped: HashSet<&str> =
            found.iter().filter_map(|(path, _)| name(path).strip_suffix(".skip")).collect();
        let (mut files, mut enabled) = (Vec::new(), HashMap::<_, Vec<File>>::new());
        for (path, stamp) in &found {
            let disabled = self.is_disabled(path);
            if name(path).starts_with('.')
                || !is_manifest(path)
                || (!disabled && skipped.contains(name(path)))
            {
                continue;
            }
            let (stamp, linked) = (stamp.clone(), self.is_linked(path));
            let file = File { path: path.clone(), stamp, disabled, linked, shadowed: Vec::new() };
            match disabled {
                true => files.push(file),
                false => enabled.entry(stem(path)).or_default().push(file),
            }
        }
        // The Addon of such a name has the objects of the enabled file.
        files.retain(|file| !enabled.contains_key(file.addon()));
        files.extend(enabled.into_iter().map(|(addon, rivals)| self.choose(rivals, sources.get(addon))));
        files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(files)
    }

    /// One of the files of an Addon, since each would prune the others' objects: that whose objects exist, else the
    /// first. `source` may be in the data directory of another server, or of K3s.
    fn choose(&self, mut files: Vec<File>, source: Option<&PathBuf>) -> File {
        let above = self.path.parent().unwrap_or(&self.path);
        let is_source = |file: &File| {
            file.path
                .strip_prefix(above)
                .is_ok_and(|path| source.is_some_and(|source| source.ends_with(path)))
        };
        let chosen = files.remove(files.iter().position(is_source).unwrap_or(0));
        File { shadowed: files.iter().map(|file| file.path.display().to_string()).collect(), ..chosen }
    }

    /// Whether `--disable` has the file's name without its last extension, or the path from here to a directory
    /// above it. Upstream: `shouldDisableFile`.
    pub(crate) fn is_disabled(&self, path: &Path) -> bool {
        let parents = path.strip_prefix(&self.path).unwrap_or(path).ancestors().skip(1).map(Path::as_os_str);
        let mut names = parents.chain(path.file_stem()).filter(|name| !name.is_empty());
        names.any(|name| self.disabled.iter().any(|disabled| name == disabled.as_str()))
    }

    /// Whether this directory, or one between it and the file, is a symlink.
    fn is_linked(&self, path: &Path) -> bool {
        path.ancestors().skip(1).take_while(|parent| parent.starts_with(&self.path)).any(Path::is_symlink)
    }
}

fn walk(
    directory: &Path,
    depth: usize,
    visited: &mut usize,
    found: &mut Vec<(PathBuf, Stamp)>,
) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        *visited += 1;
        if *visited > MAX_ENTRIES {
            return Err(io::Error::other(format!(
                "it has more than {MAX_ENTRIES} entries, following symlinks"
            )));
        }
        let path = entry?.path();
        let metadata = match std::fs::metadata(&path) {
            Ok(metadata) => metadata,
            // It was deleted meanwhile, or is a dangling symlink.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        if metadata.is_dir() && depth > 0 {
            walk(&path, depth - 1, visited, found)?;
        } else if metadata.is_file() {
            let modified = metadata.modified().unwrap_or(SystemTime::UNIX_EPOCH);
            let (file, changed) =
                ((metadata.dev(), metadata.ino()), (metadata.ctime(), metadata.ctime_nsec()));
            found.push((path, Stamp { modified, len: metadata.len(), file, changed }));
        }
    }
    Ok(())
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

pub(crate) fn stem(path: &Path) -> &str {
    name(path).split('.').next().unwrap_or_default()
}

fn is_manifest(path: &Path) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    ["yaml", "yml", "json"].iter().any(|known| extension.eq_ignore_ascii_case(known))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_symlink_to_another_file_of_the_same_time_and_length_is_a_change() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory { path: root.path().to_owned(), disabled: Vec::new() };
        let scan = || directory.read(&HashMap::new()).unwrap().remove(0);
        let [old, new] = ["v1", "v2"].map(|target| {
            let file = std::fs::File::create(root.path().join(target)).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(1)).unwrap();
            std::os::unix::fs::symlink(target, root.path().join("link")).unwrap();
            std::fs::rename(root.path().join("link"), root.path().join("a.yaml")).unwrap();
            scan()
        });
        assert!(old.has_changed(&new) && !new.has_changed(&scan()));
    }

    #[test]
    fn symlinks_that_multiply_the_tree_are_an_error() {
        let directory = tempfile::tempdir().unwrap();
        for name in 0..20 {
            std::os::unix::fs::symlink(".", directory.path().join(name.to_string())).unwrap();
        }
        let error = Directory { path: directory.path().to_owned(), disabled: Vec::new() }
            .read(&HashMap::new())
            .unwrap_err();
        assert!(error.to_string().contains("more than 10000 entries"), "{error}");
    }

    #[test]
    fn a_disabled_name_is_a_whole_file_name_or_a_path_from_the_top() {
        let disabled = ["traefik", "apps/old", "db.v1", ""].map(str::to_owned).into();
        let directory = Directory { path: "/traefik/manifests".into(), disabled };
        let is_disabled = |file: &str| directory.is_disabled(&directory.path.join(file));
        for file in ["traefik.yaml", "apps/traefik.json", "traefik/a/b.yaml", "apps/old/a.yml", "db.v1.yaml"]
        {
            assert!(is_disabled(file), "{file}");
        }
        for file in ["apps/traefik/a.yaml", "traefik.mine.yaml", "traefik.d/a.yaml", "old/a.yaml", "db.yaml"]
        {
            assert!(!is_disabled(file), "{file}");
        }
    }

    #[test]
    fn every_file_of_a_directory_that_is_a_symlink_is_linked() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("disk/manifests")).unwrap();
        std::fs::write(root.path().join("disk/manifests/a.yaml"), "").unwrap();
        std::os::unix::fs::symlink("disk", root.path().join("data")).unwrap();
        std::os::unix::fs::symlink("disk/manifests", root.path().join("manifests")).unwrap();
        for (path, linked) in [("manifests", true), ("data/manifests", false)] {
            let files = Directory { path: root.path().join(path), disabled: Vec::new() }
                .read(&HashMap::new())
                .unwrap();
            assert_eq!(files[0].linked, linked, "{path}");
        }
    }

    #[test]
    fn hidden_skipped_and_duplicate_files_are_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path();
        std::fs::create_dir(dir.join("traefik")).unwrap();
        let names = [
            "b.yaml",
            "a.json",
            ".hidden.yaml",
            "notes.txt",
            "c.yml",
            "c.yml.skip",
            "b.old.yaml",
            "traefik/x.yaml",
        ];
        names.iter().for_each(|name| std::fs::write(dir.join(name), "").unwrap());
        let mut manifests = Directory { path: dir.to_owned(), disabled: vec!["traefik".to_owned()] };
        let files = manifests.read(&HashMap::new()).unwrap();
        let shown: Vec<_> = files
            .iter()
            .map(|file| (file.path.strip_prefix(dir).unwrap().to_str().unwrap(), file.disabled))
            .collect();
        assert_eq!(shown, [("a.json", false), ("b.old.yaml", false), ("traefik/x.yaml", true)]);
        let source = Path::new("/k3s").join(dir.file_name().unwrap()).join("b.yaml");
        let applied = &manifests.read(&[("b".to_owned(), source)].into()).unwrap()[1];
        assert_eq!((name(&applied.path), applied.shadowed.len()), ("b.yaml", 1));
        manifests.path.push("missing");
        assert!(manifests.read(&HashMap::new()).unwrap().is_empty(), "a missing directory counts as empty");
    }
}
