//! Atomic, owner-only I/O for small files that contain secrets.

use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::{fs, io};

use crate::{parent_dir, read_prefix, sync_parent, temporary_path, write_temporary};

/// The maximum size of a file to read.
pub const MAX_BYTES: u64 = 1 << 20;

/// Creates a directory and its parents with mode 0700.
///
/// # Errors
/// A file operation failed; the message names the path.
pub fn make_dir(dir: &Path) -> Result<(), String> {
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(|e| format!("failed to create {}: {e}", dir.display()))
}

/// Atomically writes a file with mode 0600, creating its directory if needed.
///
/// # Errors
/// A file operation failed; the message names the path.
pub fn write(path: &Path, bytes: &[u8]) -> Result<(), String> {
    write_together(&[(path, bytes)])
}

/// Writes related files, such as a key and its certificate. A concurrent reader can still see one old and one
/// new file, but only briefly: all slow work happens before the renames.
///
/// # Errors
/// As [`write()`].
pub fn write_together(files: &[(&Path, &[u8])]) -> Result<(), String> {
    let failed = |path: &Path, e: io::Error| format!("failed to write {}: {e}", path.display());
    for (path, bytes) in files {
        make_dir(parent_dir(path))?;
        write_temporary(path, bytes, 0o600).map_err(|e| failed(path, e))?;
    }
    for (path, _) in files {
        fs::rename(temporary_path(path), path).map_err(|e| failed(path, e))?;
    }
    for (path, _) in files {
        sync_parent(path).map_err(|e| failed(path, e))?;
    }
    Ok(())
}

/// Reads a file; `None` if it does not exist.
///
/// # Errors
/// It cannot be read, or is larger than [`MAX_BYTES`].
pub fn read(path: &Path) -> Result<Option<Vec<u8>>, String> {
    let failed = |e: io::Error| format!("failed to read {}: {e}", path.display());
    let Some(bytes) = read_prefix(path, MAX_BYTES + 1).map_err(failed)? else { return Ok(None) };
    if bytes.len() as u64 > MAX_BYTES {
        return Err(format!("{} is larger than {MAX_BYTES} bytes", path.display()));
    }
    Ok(Some(bytes))
}

/// Reads a file of one line, such as a token.
///
/// # Errors
/// As [`read`], or it is not UTF-8.
pub fn read_line(path: &Path) -> Result<Option<String>, String> {
    let Some(bytes) = read(path)? else { return Ok(None) };
    let text =
        skiff_apimachinery::text::decode(&bytes).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(Some(text.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_bare_name_is_written_into_the_working_directory() {
        let file = tempfile::NamedTempFile::new_in(".").unwrap();
        write(Path::new(file.path().file_name().unwrap()), b"here").unwrap();
        assert_eq!(fs::read(file.path()).unwrap(), b"here");
    }

    #[test]
    fn a_file_is_replaced_and_stays_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        assert_eq!(read(&path).unwrap(), None);
        write(&path, b"one").unwrap();
        fs::write(dir.path().join("a/b.new"), "left behind").unwrap();
        write(&path, b"two\n").unwrap();
        assert_eq!(read_line(&path).unwrap().as_deref(), Some("two"));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::metadata(dir.path().join("a")).unwrap().permissions().mode() & 0o777, 0o700);
        assert!(write(&path.join("c"), b"").unwrap_err().contains("a/b"));
    }
}
