//! The files of manifests in a folder.

use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tokio::task::spawn_blocking;

/// Folders within folders; links may make circles.
const MAX_DEPTH: usize = 8;
/// Files and folders that are visited in all; links may lead to each many times.
const MAX_ENTRIES: usize = 10_000;

/// Where manifests are.
#[derive(Clone)]
pub(super) struct Folder {
    pub(super) path: PathBuf,
    /// Components that are not wanted.
    pub(super) disabled: Vec<String>,
}

/// A file of manifests.
#[derive(Debug, Clone)]
pub(super) struct File {
    pub(super) path: PathBuf,
    pub(super) stamp: Stamp,
    /// It and its objects are to go.
    pub(super) disabled: bool,
}

/// By what a changed file is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stamp {
    modified: SystemTime,
    len: u64,
}

impl File {
    /// Whether there may be something else in it. Some file systems know no times: all is of 1970.
    pub(super) fn has_changed(&self, now: &File) -> bool {
        self.stamp != now.stamp || now.stamp.modified == SystemTime::UNIX_EPOCH
    }

    /// Its name up to the first dot: that of its `Addon`.
    pub(super) fn addon(&self) -> &str {
        stem(&self.path)
    }
}

impl Folder {
    /// The files that count, in the order of their paths.
    ///
    /// # Errors
    /// Those of the file system. A folder that is missing is an empty one.
    pub(super) async fn files(&self) -> io::Result<Vec<File>> {
        let folder = self.clone();
        spawn_blocking(move || folder.read()).await.map_err(io::Error::other)?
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
            // Both would take away what the other brings.
            if let Some(other) = files.iter().find(|other| other.addon() == file.addon()) {
                let (file, other) = (path.display(), other.path.display());
                tracing::warn!(%file, %other, "a manifest is left out: another one has the same name");
                continue;
            }
            files.push(file);
        }
        Ok(files)
    }

    /// A component is a file, or a folder with several.
    fn is_disabled(&self, path: &Path) -> bool {
        let below = path.strip_prefix(&self.path).unwrap_or(path);
        below.iter().any(|part| self.disabled.iter().any(|name| name == stem(Path::new(part))))
    }
}

fn walk(
    folder: &Path,
    depth: usize,
    visited: &mut usize,
    found: &mut Vec<(PathBuf, Stamp)>,
) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        *visited += 1;
        if *visited > MAX_ENTRIES {
            return Err(io::Error::other(format!("it has more than {MAX_ENTRIES} entries, links followed")));
        }
        let path = entry?.path();
        let metadata = match std::fs::metadata(&path) {
            Ok(metadata) => metadata,
            // It has gone meanwhile, or is a link to nothing.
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

fn stem(path: &Path) -> &str {
    name(path).split('.').next().unwrap_or_default()
}

fn is_manifest(path: &Path) -> bool {
    let ending = path.extension().and_then(|ending| ending.to_str()).unwrap_or_default();
    ["yaml", "yml", "json"].iter().any(|known| ending.eq_ignore_ascii_case(known))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_that_multiply_the_folder_are_an_error() {
        let folder = tempfile::tempdir().unwrap();
        for name in 0..20 {
            std::os::unix::fs::symlink(".", folder.path().join(name.to_string())).unwrap();
        }
        let error = Folder { path: folder.path().to_owned(), disabled: Vec::new() }.read().unwrap_err();
        assert!(error.to_string().contains("more than 10000 entries"), "{error}");
    }

    #[test]
    fn some_files_count() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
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
        let mut manifests = Folder { path: dir.to_owned(), disabled: vec!["traefik".to_owned()] };
        let files = manifests.read().unwrap();
        let shown: Vec<_> = files
            .iter()
            .map(|file| (file.path.strip_prefix(dir).unwrap().to_str().unwrap(), file.disabled))
            .collect();
        assert_eq!(shown, [("a.json", false), ("b.old.yaml", false), ("traefik/x.yaml", true)]);
        manifests.path.push("missing");
        assert!(manifests.read().unwrap().is_empty(), "a folder that is missing is an empty one");
    }
}
