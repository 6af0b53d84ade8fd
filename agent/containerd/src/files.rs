//! Reading and replacing small files.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use skiff_apimachinery::text;
pub(crate) use skiff_files::blocking;

use crate::Error;

/// The largest text file that is read.
const MAX_TEXT: usize = 1 << 20;

/// Replaces a file atomically with one that only its owner can read. Tells whether that was a
/// change; a file that is right already is not written, so a full disk does not matter.
pub(crate) fn replace(path: &Path, text: &str) -> Result<bool, Error> {
    if fs::read(path).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(false);
    }
    let write = || {
        let (dir, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        fs::create_dir_all(dir)?;
        // Hidden from whoever reads every file of the directory.
        let new = dir.join(format!(".{}.new", name.display()));
        // One that a crash left would keep its mode.
        let _ = fs::remove_file(&new);
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, path)?;
        fs::File::open(dir)?.sync_all()
    };
    write().map(|()| true).map_err(Error::io("write", path))
}

/// Reads a text file that a person has saved.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    text::read(path, MAX_TEXT).map(|text| text::with_line_feeds(&text))
}

/// A TOML string.
pub(crate) fn quoted(text: &str) -> String {
    // JSON's escapes are TOML's, which wants DEL escaped too.
    serde_json::Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}

/// A path as a TOML string.
pub(crate) fn quoted_path(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn text_reads_the_same_however_it_was_saved() {
        let units = || "\u{feff}ä\r\nb\r\n".encode_utf16();
        let saved: [Vec<u8>; 5] = [
            "ä\nb\n".into(),
            "\u{feff}ä\r\nb\r\n".into(),
            "ä\rb\r".into(),
            units().flat_map(u16::to_le_bytes).collect(),
            units().flat_map(u16::to_be_bytes).collect(),
        ];
        let file = tempfile::NamedTempFile::new().unwrap();
        let decode = |bytes: &[u8]| fs::write(&file, bytes).and_then(|()| read_text(file.path())).ok();
        for bytes in saved {
            assert_eq!(decode(&bytes).as_deref(), Some("ä\nb\n"), "{bytes:?}");
        }
        assert_eq!(decode(b"\xe4\n"), None);
    }

    #[test]
    fn a_file_is_private_and_written_only_when_it_changes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/config.toml");
        assert_eq!(["1", "1", "2"].map(|text| replace(&path, text).unwrap()), [true, false, true]);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn text_stays_text_in_toml() {
        assert_eq!(quoted("a\"\n[b]\\\u{7f}"), r#""a\"\n[b]\\\u007f""#);
    }
}
