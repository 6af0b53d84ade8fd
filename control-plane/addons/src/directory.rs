//! Finds the manifest files in a directory tree.
//!
//! Upstream: `listFiles` in K3s's `pkg/deploy`.

use std::io;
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
    /// It and its objects are to be deleted.
    pub(crate) disabled: bool,
}

/// What shows that a file has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stamp {
    modified: SystemTime,
    len: u64,
}

impl File {
    /// Whether its content may have changed. Some file systems keep no times, and report the epoch.
    pub(crate) fn has_changed(&self, now: &File) -> bool {
        self.stamp != now.stamp || now.stamp.modified == SystemTime::UNIX_EPOCH
    }

    /// The name of its Addon: its own up to the first dot.
    pub(crate) fn addon(&self) -> &str {
        stem(&self.path)
    }
}

impl Directory {
    /// The files to apply or delete, sorted by path.
    ///
    /// # Errors
    /// Those of the file system. A missing directory counts as empty.
    pub(crate) async fn files(&self) -> io::Result<Vec<File>> {
        let directory = self.clone();
        spawn_blocking(move || directory.read()).await.map_err(io::Error::other)?
    }

    fn read(&self) -> io::Result<Vec<File>> {
        let mut found = Vec::new();
        match walk(&self.path, MAX_DEPTH, &mut 0, &mut found) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            walked => walked?,
        }
        found.sort_by(|one, other| one.0.cmp(&other.0));
        let skipped = |path: &Path| {
            let skip = format!("{}.skip", name(path));
            found.iter().any(|(other, _)| name(other) == skip)
        };
        let mut files: Vec<File> = Vec::new();
        for (path, stamp) in &found {
            let disabled = self.is_disabled(path);
            if name(path).starts_with('.') || !is_manifest(path) || (!disabled && skipped(path)) {
                continue;
            }
            let file = File { path: path.clone(), stamp: stamp.clone(), disabled };
            // Each would prune the other's objects.
            if let Some(other) = files.iter().find(|other| other.addon() == file.addon()) {
                let (file, other) = (path.display(), other.path.display());
                tracing::warn!(%file, %other, "skipping manifest: another one has the same Addon name");
                continue;
            }
            files.push(file);
        }
        Ok(files)
    }

    /// A component is a file, or a directory with several.
    pub(crate) fn is_disabled(&self, path: &Path) -> bool {
        let below = path.strip_prefix(&self.path).unwrap_or(path);
        below.iter().any(|part| self.disabled.iter().any(|name| name == stem(Path::new(part))))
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
            found.push((path, Stamp { modified, len: metadata.len() }));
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
    fn symlinks_that_multiply_the_tree_are_an_error() {
        let directory = tempfile::tempdir().unwrap();
        for name in 0..20 {
            std::os::unix::fs::symlink(".", directory.path().join(name.to_string())).unwrap();
        }
        let error = Directory { path: directory.path().to_owned(), disabled: Vec::new() }.read().unwrap_err();
        assert!(error.to_string().contains("more than 10000 entries"), "{error}");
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
        let files = manifests.read().unwrap();
        let shown: Vec<_> = files
            .iter()
            .map(|file| (file.path.strip_prefix(dir).unwrap().to_str().unwrap(), file.disabled))
            .collect();
        assert_eq!(shown, [("a.json", false), ("b.old.yaml", false), ("traefik/x.yaml", true)]);
        manifests.path.push("missing");
        assert!(manifests.read().unwrap().is_empty(), "a missing directory counts as empty");
    }
}
