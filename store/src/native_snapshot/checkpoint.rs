//! Taking one.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::{BUFFER, MARK, PRIVATE, VERSION};
use crate::engine::Engine;
use crate::error::{Error, Result};

/// Bytes of a header of the archive; contents are filled up to a multiple of it.
const BLOCK: u64 = 512;

/// Hard links to an engine's files at one moment; they go when this does.
pub(crate) struct Checkpoint {
    dir: PathBuf,
    /// Names and lengths.
    files: Vec<(OsString, u64)>,
    _folder: TempDir,
}

impl Checkpoint {
    /// Of everything written before the call; writers go on. It lies beside the engine's directory, where a member's
    /// next start deletes what a crash has left.
    ///
    /// # Errors
    /// [`Error::Other`] for an engine without files; [`Error::Storage`] where the disk fails.
    pub(crate) fn of(engine: &dyn Engine) -> Result<Self> {
        let no_files = || Error::Other("an in-memory store does not support native snapshots".into());
        let beside = engine.dir().and_then(Path::parent).ok_or_else(no_files)?;
        let folder = TempDir::with_prefix_in("save-", beside).map_err(failed)?;
        let dir = folder.path().join("db");
        engine.checkpoint(&dir)?;
        let measured = |entry: fs::DirEntry| Ok((entry.file_name(), entry.metadata()?.len()));
        let files = fs::read_dir(&dir).and_then(|entries| entries.map(|entry| measured(entry?)).collect());
        Ok(Self { dir, files: files.map_err(failed)?, _folder: folder })
    }

    /// Bytes of the archive: the mark, the files, and two blocks that end it.
    pub(crate) fn size(&self) -> u64 {
        let files = self.files.iter().map(|(_, len)| BLOCK + len.next_multiple_of(BLOCK));
        BLOCK + files.sum::<u64>() + 2 * BLOCK
    }

    /// Writes the archive, without a checksum.
    ///
    /// # Errors
    /// [`Error::Storage`] where `out` or the disk fails.
    pub(crate) fn write(&self, out: &mut dyn Write) -> Result<()> {
        let mut archive = tar::Builder::new(out);
        archive.append_data(&mut header(0), format!("{MARK}{VERSION}"), io::empty()).map_err(failed)?;
        for (name, len) in &self.files {
            let file = File::open(self.dir.join(name)).map_err(failed)?;
            let bytes = BufReader::with_capacity(BUFFER, file.take(*len));
            archive.append_data(&mut header(*len), name, bytes).map_err(failed)?;
        }
        archive.finish().map_err(failed)
    }
}

fn header(len: u64) -> tar::Header {
    let mut header = tar::Header::new_ustar();
    header.set_size(len);
    header.set_mode(PRIVATE);
    header
}

fn failed(error: io::Error) -> Error {
    Error::Storage(format!("failed to take a native snapshot: {error}"))
}
