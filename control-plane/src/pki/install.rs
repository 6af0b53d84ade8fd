//! Crash-safe replacement of several related files.
//!
//! The new files are written to a staging directory, which is renamed once complete; they are installed from
//! there. The next start finishes an interrupted installation.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::SystemTime;

use crate::files;

/// Files by their names below `server/tls`.
pub type Files = BTreeMap<String, Vec<u8>>;

/// The complete staging directory.
const NEXT: &str = "next";
/// The staging directory while it is being written.
const UNFINISHED: &str = "next.unfinished";

/// Writes the files that differ, moving the old ones aside, and returns the names of those replaced.
pub(super) fn install(tls: &Path, wanted: &Files) -> Result<Vec<String>, String> {
    finish(tls)?;
    let mut changed = Vec::new();
    for (name, bytes) in wanted {
        if files::read(&tls.join(name))?.as_ref() != Some(bytes) {
            changed.push((name, bytes));
        }
    }
    if changed.is_empty() {
        return Ok(Vec::new());
    }
    let (unfinished, next) = (tls.join(UNFINISHED), tls.join(NEXT));
    remove(&unfinished)?;
    for (name, bytes) in changed {
        files::write(&unfinished.join(name), bytes)?;
    }
    let renamed = fs::rename(&unfinished, &next).and_then(|()| File::open(tls)?.sync_all());
    renamed.map_err(|e| format!("failed to write {}: {e}", next.display()))?;
    finish(tls)
}

/// Installs the files of a complete staging directory, and returns the names of those replaced.
pub(super) fn finish(tls: &Path) -> Result<Vec<String>, String> {
    let next = tls.join(NEXT);
    let mut replaced = Vec::new();
    if !next.exists() {
        return Ok(replaced);
    }
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let aside = tls.join(format!("replaced-{now}"));
    for name in super::shared_files() {
        let Some(wanted) = files::read(&next.join(&name))? else { continue };
        let path = tls.join(&name);
        match files::read(&path)? {
            Some(there) if there == wanted => continue,
            Some(there) => {
                files::write(&aside.join(&name), &there)?;
                replaced.push(name);
            }
            None => {}
        }
        files::write(&path, &wanted)?;
    }
    remove(&next)?;
    Ok(replaced)
}

fn remove(dir: &Path) -> Result<(), String> {
    match fs::remove_dir_all(dir) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => {
            Err(format!("failed to remove {}: {e}", dir.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_crash_interrupts_is_finished_and_what_was_not_whole_is_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let tls = dir.path();
        let of = |text: &str| -> Files {
            super::super::shared_files().map(|name| (name, text.as_bytes().to_vec())).collect()
        };
        assert_eq!(install(tls, &of("old")), Ok(Vec::new()));
        let there = || of("").into_keys().map(|name| fs::read_to_string(tls.join(name)).unwrap());
        assert!(there().all(|text| text == "old"));
        // Crashed while staging.
        files::write(&tls.join(UNFINISHED).join("server-ca.crt"), b"half").unwrap();
        assert_eq!(finish(tls), Ok(Vec::new()));
        assert!(there().all(|text| text == "old"));
        // Crashed while putting in place.
        for (name, bytes) in of("new") {
            files::write(&tls.join(NEXT).join(name), &bytes).unwrap();
        }
        files::write(&tls.join("server-ca.crt"), b"new").unwrap();
        assert_eq!(finish(tls).unwrap().len(), of("").len() - 1);
        assert!(there().all(|text| text == "new"));
        assert!(!tls.join(NEXT).exists());
        assert_eq!(install(tls, &of("new")), Ok(Vec::new()));
        assert_eq!(install(tls, &of("newer")).unwrap().len(), of("").len());
        assert!(there().all(|text| text == "newer") && !tls.join(UNFINISHED).exists());
    }
}
