//! The data directory and config file that a takeover fills.
//!
//! `takeover/unfinished` in the data directory is written before anything else, and renamed to `takeover/finished`
//! last. While it exists no server starts there, so another attempt may discard what it finds.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skiff_control_plane::files;
use skiff_control_plane::layout::Layout;

use crate::manifests::are_equal;

const VERSION: u32 = 1;

/// What an attempt has begun to write.
#[derive(Serialize, Deserialize)]
struct Attempt {
    version: u32,
    /// Paths, and the database without its password.
    places: Vec<String>,
}

/// A target that is empty, or holds an unfinished takeover.
pub struct Target {
    /// The data directory.
    pub layout: Layout,
    /// What an earlier attempt has written.
    earlier: Vec<String>,
}

impl Target {
    /// Checks the data directory and the config file. Changes nothing.
    pub fn check(data_dir: &Path, config: &Path) -> Result<Target, String> {
        let layout = Layout::new(data_dir);
        let (marker, shown) = (layout.unfinished_takeover(), data_dir.display());
        let mut target = Target { layout, earlier: Vec::new() };
        let server = match fs::read_dir(target.layout.server()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(format!("failed to read {}: {error}", target.layout.server().display()));
            }
            entries => entries.into_iter().flatten().flatten(),
        };
        if let Some(text) = files::read(&marker)? {
            let attempt =
                serde_json::from_slice::<Attempt>(&text).ok().filter(|attempt| attempt.version == VERSION);
            let attempt = attempt.ok_or_else(|| format!("{} has an unknown format", marker.display()))?;
            target.earlier = attempt.places;
        } else if finished_marker(&target.layout).exists() {
            return Err(format!(
                "K3s was already taken over into {shown}; nothing was changed. To start again from K3s's data, stop \
                 Skiff, and move that directory and {} away",
                config.display()
            ));
        } else if server.into_iter().any(|entry| entry.file_name() != "LOCK")
            || data_dir.join("agent/joined.json").exists()
        {
            return Err(format!("{shown} is not empty: move it away, or choose another --data-dir"));
        }
        let drop_ins = format!("{}.d", config.display());
        if fs::read_dir(&drop_ins).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(format!("{drop_ins} is not empty: move it away, and pass its settings with --set"));
        }
        target.check_file(config, b"")?;
        Ok(target)
    }

    /// Refuses to replace a file that has other contents, unless an earlier attempt wrote it.
    pub fn check_file(&self, path: &Path, contents: &[u8]) -> Result<(), String> {
        match files::read(path)?.is_none_or(|found| found == contents)
            || self.has_written(&path.to_string_lossy())
        {
            true => Ok(()),
            false => Err(format!("{} exists: move it away first", path.display())),
        }
    }

    /// The same for the copy of a file. An earlier attempt has checked that before it left a part of one.
    pub fn check_copy(&self, from: &Path, to: &Path) -> Result<(), String> {
        let failed = |error| format!("failed to compare {} with {}: {error}", from.display(), to.display());
        match !self.earlier.is_empty() || !to.exists() || are_equal(from, to).map_err(failed)? {
            true => Ok(()),
            false => Err(format!("{} exists: move it away first", to.display())),
        }
    }

    /// Whether an earlier attempt has begun to write there.
    pub fn has_written(&self, place: &str) -> bool {
        self.earlier.iter().any(|earlier| earlier == place)
    }

    /// Records the places that will be written, and discards the server's files of an earlier attempt.
    pub fn begin(&self, places: Vec<String>) -> Result<(), String> {
        let attempt = Attempt { version: VERSION, places: [self.earlier.clone(), places].concat() };
        files::write(
            &self.layout.unfinished_takeover(),
            &serde_json::to_vec(&attempt).map_err(|e| e.to_string())?,
        )?;
        match fs::remove_dir_all(self.layout.server()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(format!("failed to delete {}: {error}", self.layout.server().display()))
            }
            _ => Ok(()),
        }
    }

    /// Lets a server start.
    pub fn finish(&self) -> Result<(), String> {
        let (marker, finished) = (self.layout.unfinished_takeover(), finished_marker(&self.layout));
        let renamed =
            fs::rename(&marker, &finished).and_then(|()| File::open(files::folder_of(&marker))?.sync_all());
        renamed.map_err(|error| format!("failed to write {}: {error}", finished.display()))
    }
}

/// The file that a complete takeover leaves in a data directory.
pub fn finished_marker(layout: &Layout) -> PathBuf {
    layout.unfinished_takeover().with_file_name("finished")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_replaces_only_its_equal_or_that_of_an_earlier_attempt() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        let mut target = Target { layout: Layout::new(dir.path()), earlier: Vec::new() };
        fs::write(&from, "pod").unwrap();
        target.check_copy(&from, &to).unwrap();
        for (found, is_allowed) in [("pod", true), ("own", false), ("pods", false), ("po", false)] {
            fs::write(&to, found).unwrap();
            assert_eq!(target.check_copy(&from, &to).is_ok(), is_allowed, "{found}");
        }
        target.earlier.push("config.yaml".to_owned());
        target.check_copy(&from, &to).unwrap();
    }
}
