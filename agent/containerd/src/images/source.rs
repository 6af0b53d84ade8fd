//! The files of `agent/images`: archives, and lists of images to pull. All of it blocks.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::ImportError;
use super::reference::Reference;

const ARCHIVE_EXTENSIONS: [&str; 9] =
    [".tar", ".tar.gz", ".tgz", ".tar.zst", ".tzst", ".tar.bz2", ".tbz", ".tbz2", ".tar.lz4"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Archive,
    List,
}

impl Kind {
    /// By a file's name. Hidden files are the temporary ones of rsync and editors.
    pub(super) fn of(name: &str) -> Option<Kind> {
        let name = name.to_lowercase();
        if name.starts_with('.') {
            None
        } else if name.ends_with(".txt") {
            Some(Kind::List)
        } else {
            ARCHIVE_EXTENSIONS.iter().any(|end| name.ends_with(end)).then_some(Kind::Archive)
        }
    }
}

/// What changes when a file is written or replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    size: u64,
    inode: u64,
    changed: (i64, i64),
}

/// The regular files of a directory, and links to such, but for hidden ones. A directory that is gone is created.
pub(super) fn scan(dir: &Path) -> io::Result<BTreeMap<String, Fingerprint>> {
    if !dir.exists() {
        fs::create_dir_all(dir)?;
    }
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Ok(file) = fs::metadata(entry.path())
            && file.is_file()
            && !name.starts_with('.')
        {
            let changed = (file.ctime(), file.ctime_nsec());
            found.insert(name, Fingerprint { size: file.len(), inode: file.ino(), changed });
        }
    }
    Ok(found)
}

/// The tar stream of an archive. Its first bytes tell the compression, whatever its name says.
pub(super) fn open_archive(path: &Path) -> io::Result<Box<dyn Read>> {
    let mut file = BufReader::with_capacity(64 << 10, File::open(path)?);
    Ok(match file.fill_buf()? {
        [] => return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the file is empty")),
        [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(file)),
        // pzstd begins with a skippable frame.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            Box::new(zstd::Decoder::with_buffer(file)?)
        }
        [b'B', b'Z', b'h', ..] => Box::new(bzip2::bufread::MultiBzDecoder::new(file)),
        [0x04, 0x22, 0x4d, 0x18, ..] | [0x02, 0x21, 0x4c, 0x18, ..] => {
            Box::new(lz4_flex::frame::FrameDecoder::new(file))
        }
        _ => Box::new(file),
    })
}

/// The full names in a list: one a line, with `#` before comments.
pub(super) fn parse_list(text: &str) -> Vec<Result<String, ImportError>> {
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    let parse = |(index, line): (usize, &str)| {
        Reference::parse(line).map(|image| image.name()).ok_or(ImportError::InvalidName { line: index + 1 })
    };
    lines.enumerate().filter(|(_, line)| !line.is_empty()).map(parse).collect()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn files_are_known_by_their_extension_in_any_case() {
        for name in ["a.tar", "A.TAR.GZ", "a.Tzst", "a.tar.bz2", "a.tar.lz4"] {
            assert_eq!(Kind::of(name), Some(Kind::Archive), "{name}");
        }
        assert_eq!(Kind::of("Images.TXT"), Some(Kind::List));
        for name in ["a.tar.part", ".a.tar", "a.zip", "tar"] {
            assert_eq!(Kind::of(name), None, "{name}");
        }
    }

    #[test]
    fn every_compression_is_read_and_a_truncated_one_is_an_error() {
        let plain: Vec<u8> = (0..50_000u32).flat_map(|n| (n * 7919).to_le_bytes()).collect();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        let mut bzip = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
        for encoder in [&mut gzip as &mut dyn Write, &mut bzip, &mut lz4] {
            encoder.write_all(&plain).unwrap();
        }
        let zstd = zstd::encode_all(plain.as_slice(), 1).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            fs::write(file.path(), bytes).unwrap();
            let mut read = Vec::new();
            open_archive(file.path())?.read_to_end(&mut read).map(|_| read)
        };
        assert!(read(&plain).unwrap() == plain && read(&[]).is_err());
        for packed in [gzip.finish().unwrap(), bzip.finish().unwrap(), lz4.finish().unwrap(), zstd] {
            assert!(read(&packed).unwrap() == plain, "{:x?}", &packed[..4]);
            assert!(read(&packed[..packed.len() / 2]).is_err(), "{:x?}", &packed[..4]);
        }
    }

    #[test]
    fn a_list_has_comments_and_a_bad_line_spoils_no_other() {
        let read = parse_list("# mine\n\n  nginx:1 # web\t\nnot a name\nquay.io/a/b");
        let read: Vec<String> = read.into_iter().map(|name| name.unwrap_or_else(|e| e.to_string())).collect();
        assert_eq!(read, ["docker.io/library/nginx:1", "line 4 is not an image name", "quay.io/a/b:latest"]);
    }
}
