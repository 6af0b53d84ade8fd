//! Small files, written atomically.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// Who may read a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Readers {
    /// Only its owner.
    Owner,
    /// Everyone.
    All,
}

/// Writes a file atomically: the old contents stay until the new ones are on disk.
pub(crate) fn write(path: &Path, bytes: &[u8], readers: Readers) -> io::Result<()> {
    let named =
        |error: io::Error| io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display()));
    replace(path, bytes, readers).map_err(named)
}

fn replace(path: &Path, bytes: &[u8], readers: Readers) -> io::Result<()> {
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    DirBuilder::new().recursive(true).mode(0o755).create(dir)?;
    skiff_files::replace(path, bytes, if readers == Readers::Owner { 0o600 } else { 0o644 })
}

/// Reads a file up to a size limit; `None` if missing.
pub(crate) fn read(path: &Path, most: u64) -> io::Result<Option<Vec<u8>>> {
    let named =
        |error: io::Error| io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()));
    let Some(bytes) = skiff_files::read_prefix(path, most + 1).map_err(named)? else { return Ok(None) };
    if bytes.len() as u64 > most {
        return Err(named(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("it has more than {most} bytes"),
        )));
    }
    Ok(Some(bytes))
}

/// Removes a file, if there is one.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io::Error::new(error.kind(), format!("cannot remove {}: {error}", path.display())))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_is_replaced_in_whole_and_keeps_its_readers() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b/key");
        assert_eq!(read(&path, 10).unwrap(), None);
        write(&path, b"first", Readers::Owner).unwrap();
        fs::write(dir.path().join("a/b/key.new"), b"left by a crash").unwrap();
        write(&path, b"second", Readers::Owner).unwrap();
        assert_eq!(read(&path, 6).unwrap().unwrap(), b"second");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path().join("a/b")).unwrap().count(), 1);
        let error = read(&path, 5).unwrap_err().to_string();
        assert!(error.contains("key") && error.contains("more than 5 bytes"), "{error}");
    }
}
