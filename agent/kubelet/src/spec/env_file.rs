//! Variables from a file that an init container has written: `fileKeyRef`. Upstream: `pkg/kubelet/util/env`.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};

/// The largest file.
const MAX_BYTES: u64 = 1 << 20;

/// The value of a key in a file of a volume. The pod controls the volume, so no link leads out of it. It blocks.
pub(super) fn lookup(volume: &Path, path: &str, key: &str) -> io::Result<Option<String>> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let file = File::from(openat2(File::open(volume)?, path, flags, Mode::empty(), resolve)?);
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() > MAX_BYTES {
        return Err(io::Error::other(format!("it must be a regular file of at most {MAX_BYTES} bytes")));
    }
    let mut text = String::new();
    file.take(MAX_BYTES).read_to_string(&mut text)?;
    parse(&text.trim_start_matches('\u{feff}').replace("\r\n", "\n"), key)
}

/// Lines are `KEY='value'`; a value may span lines, and a comment may follow it.
fn parse(text: &str, wanted: &str) -> io::Result<Option<String>> {
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        if !rest.starts_with('#') {
            let malformed = || {
                io::Error::other(format!(
                    "line {} is not KEY='value'",
                    text[..text.len() - rest.len()].matches('\n').count() + 1
                ))
            };
            let (key, after) =
                rest.split_once('=').filter(|(key, _)| !key.contains('\n')).ok_or_else(malformed)?;
            let (value, after) = match after.strip_prefix('\'') {
                Some(quoted) => quoted.split_once('\'').ok_or_else(malformed)?,
                None => ("", after),
            };
            let trailing = after.lines().next().unwrap_or_default().trim();
            if !trailing.is_empty() && !trailing.starts_with('#') {
                return Err(malformed());
            }
            if key == wanted {
                return Ok(Some(value.to_owned()));
            }
            rest = after;
        }
        rest = rest.split_once('\n').map_or("", |(_, next)| next.trim_start());
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_literal_and_errors_show_none() {
        let text = "# comment\nA='x $B' # why\n\nB='two\nA=lines'\nC=\nD=secret\n";
        let value = |key| parse(text, key).map_err(|error| error.to_string());
        assert_eq!(
            [value("A"), value("B"), value("C")],
            ["x $B", "two\nA=lines", ""].map(|text| Ok(Some(text.to_owned())))
        );
        assert_eq!(value("D"), Err("line 7 is not KEY='value'".to_owned()));
    }

    #[test]
    fn a_link_does_not_lead_out_of_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let (volume, outside) = (dir.path().join("volume"), dir.path().join("host.env"));
        std::fs::create_dir(&volume).unwrap();
        std::fs::write(&outside, "A='host'").unwrap();
        std::fs::write(volume.join("own.env"), "\u{feff}A='own'\r\n").unwrap();
        std::os::unix::fs::symlink(&outside, volume.join("link")).unwrap();
        assert_eq!(lookup(&volume, "own.env", "A").unwrap().as_deref(), Some("own"));
        for path in ["link", "../host.env"] {
            assert_eq!(lookup(&volume, path, "A").unwrap_err().kind(), io::ErrorKind::NotFound, "{path}");
        }
    }
}
