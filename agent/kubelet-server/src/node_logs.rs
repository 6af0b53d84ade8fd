//! `/logs/`: the files below the node's log directory. Links are followed only to what is below it too.
//!
//! Upstream: the kubelet's `logServer`.

use std::fmt::Write;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::stream;
use http::header::LOCATION;
use http::{HeaderValue, StatusCode, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustix::fs::{Dir, FileType, Mode, OFlags, openat};
use tokio::io::AsyncReadExt;

use crate::response::{HttpError, Result, TEXT, streamed, whole};

/// The most entries of a directory that are listed.
const MAX_ENTRIES: usize = 50_000;
pub(crate) const CHUNK: usize = 64 << 10;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

enum Found {
    File(File, u64),
    Listing(String),
}

pub(crate) async fn get(root: &Path, segments: &[&str], uri: &Uri) -> Result {
    let (root, path) = (root.to_owned(), segments.iter().collect::<PathBuf>());
    let found = tokio::task::spawn_blocking(move || find(&root, &path)).await.map_err(HttpError::internal)?;
    let found = found.map_err(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => HttpError::no_route(),
        ErrorKind::PermissionDenied => HttpError::new(StatusCode::FORBIDDEN, error),
        _ => HttpError::internal(error),
    })?;
    match found {
        Found::Listing(html) if uri.path().ends_with('/') => Ok(whole("text/html; charset=utf-8", html)),
        // The links of a listing are relative. So is this one, which then works through a proxy too.
        Found::Listing(_) => {
            let location = format!("./{}/", uri.path().rsplit('/').next().unwrap_or_default());
            let mut response = HttpError::new(StatusCode::MOVED_PERMANENTLY, "").into_response();
            response
                .headers_mut()
                .insert(LOCATION, HeaderValue::try_from(location).map_err(HttpError::bad_request)?);
            Ok(response)
        }
        Found::File(file, length) => {
            let chunks =
                stream::try_unfold(tokio::fs::File::from_std(file).take(length), |mut file| async move {
                    let mut chunk = Vec::with_capacity(CHUNK);
                    Ok((file.read_buf(&mut chunk).await? > 0).then(|| (Bytes::from(chunk), file)))
                });
            Ok(streamed(TEXT, chunks))
        }
    }
}

fn find(root: &Path, path: &Path) -> io::Result<Found> {
    let refused = |why| io::Error::new(ErrorKind::PermissionDenied, why);
    let root = root.canonicalize()?;
    let resolved = root.join(path).canonicalize()?;
    let below =
        resolved.strip_prefix(&root).map_err(|_| refused("the path leads out of the log directory"))?;
    let kind = |metadata: std::fs::Metadata| match metadata.is_file() || metadata.is_dir() {
        true => Ok(metadata),
        false => Err(refused("not a regular file")),
    };
    kind(resolved.metadata()?)?;
    // The resolved path has no links. Following none holds against one that is put in its way meanwhile.
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let mut file = File::open(&root)?;
    for name in below {
        file = openat(&file, name, flags, Mode::empty())?.into();
    }
    let metadata = kind(file.metadata()?)?;
    if metadata.is_dir() { listing(&file).map(Found::Listing) } else { Ok(Found::File(file, metadata.len())) }
}

fn listing(dir: &File) -> io::Result<String> {
    let mut names = Vec::new();
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if names.len() == MAX_ENTRIES {
            return Err(io::Error::other(format!("the directory has more than {MAX_ENTRIES} entries")));
        } else if name != "." && name != ".." {
            names.push((name, if entry.file_type() == FileType::Directory { "/" } else { "" }));
        }
    }
    names.sort();
    let mut html =
        String::from("<!doctype html>\n<meta name=\"viewport\" content=\"width=device-width\">\n<pre>\n");
    for (name, slash) in names {
        let text = name.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        let _ =
            writeln!(html, "<a href=\"{}{slash}\">{text}{slash}</a>", utf8_percent_encode(&name, ESCAPED));
    }
    Ok(html + "</pre>\n")
}
