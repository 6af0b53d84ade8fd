//! Serves the files below `server/static` to anybody: Helm fetches charts without credentials.
//!
//! K3s: `Static` of `pkg/server/handlers`.

use std::fs::File;
use std::path::{Component, Path};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{self, State};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::response::{IntoResponse, Response};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;

use super::throttle::Throttle;
use super::{HttpError, Supervisor};

/// How long one download may take.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(60);
const CHUNK_BYTES: usize = 64 << 10;

/// Apart from the supervisor's, so that slow downloads do not hold up nodes that join.
static DOWNLOADS: LazyLock<Throttle> = LazyLock::new(Throttle::default);

pub(super) async fn serve(
    State(supervisor): State<Arc<Supervisor>>,
    extract::Path(path): extract::Path<String>,
) -> Result<Response, HttpError> {
    let permit = DOWNLOADS.enter().await?;
    let root = supervisor.layout.static_dir();
    let opened = tokio::task::spawn_blocking(move || open(&root, Path::new(&path))).await;
    let (file, size) =
        opened.map_err(HttpError::internal)?.ok_or_else(|| HttpError::not_found("not found"))?;

    let (sender, mut chunks) = mpsc::channel(1);
    tokio::spawn(tokio::time::timeout(DOWNLOAD_TIMEOUT, async move {
        let (_permit, mut file) = (permit, tokio::fs::File::from_std(file).take(size));
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let read = file.read_buf(&mut chunk).await;
            let is_last = !matches!(read, Ok(1..));
            if sender.send(read.map(|_| Bytes::from(chunk))).await.is_err() || is_last {
                return;
            }
        }
    }));
    let body = Body::from_stream(futures::stream::poll_fn(move |context| chunks.poll_recv(context)));
    let kind = [(CONTENT_TYPE, "application/octet-stream"), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
    Ok((kind, [(CONTENT_LENGTH, size)], body).into_response())
}

/// A regular file and its size, if it is below `root` once all symlinks are resolved.
fn open(root: &Path, path: &Path) -> Option<(File, u64)> {
    if !path.components().all(|component| matches!(component, Component::Normal(_))) {
        return None;
    }
    let root = root.canonicalize().ok()?;
    let path =
        root.join(path).canonicalize().ok().filter(|path| path.starts_with(&root) && path.is_file())?;
    let file = File::open(path).ok()?;
    let size = file.metadata().ok()?.len();
    Some((file, size))
}
