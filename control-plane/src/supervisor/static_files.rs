//! Serves the files below `server/static` to anybody: Helm fetches charts without credentials.
//!
//! K3s: `Static` of `pkg/server/handlers`.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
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

/// A regular file and its size, if it is below `root` once all symlinks are resolved. A symlink may lead out only
/// for a chart archive that every user of the host can read, as in the Nix store.
fn open(root: &Path, path: &Path) -> Option<(File, u64)> {
    if !path.components().all(|component| matches!(component, Component::Normal(_))) {
        return None;
    }
    let root = root.canonicalize().ok()?;
    let is_chart = path.extension().is_some_and(|extension| extension == "tgz");
    let is_served = |real: &Path| real.starts_with(&root) || is_chart && is_world_readable(real);
    let path = root.join(path).canonicalize().ok().filter(|real| real.is_file() && is_served(real))?;
    let file = File::open(path).ok()?;
    let size = file.metadata().ok()?.len();
    Some((file, size))
}

fn is_world_readable(file: &Path) -> bool {
    let allows = |path: &Path, bit: u32| path.metadata().is_ok_and(|metadata| metadata.mode() & bit != 0);
    allows(file, 0o004) && file.ancestors().skip(1).all(|directory| allows(directory, 0o001))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn only_a_world_readable_chart_is_served_from_outside() {
        let (root, store) = (tempfile::tempdir().unwrap(), tempfile::tempdir_in("/tmp").unwrap());
        let target = store.path().join("chart");
        std::fs::write(&target, "").unwrap();
        for (name, modes, is_served) in [
            ("a.tgz", [0o755, 0o444], true),
            ("b.yaml", [0o755, 0o444], false),
            ("c.tgz", [0o755, 0o640], false),
            ("d.tgz", [0o700, 0o444], false),
        ] {
            symlink(&target, root.path().join(name)).unwrap();
            for (path, mode) in [store.path(), &target].into_iter().zip(modes) {
                std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
            }
            assert_eq!(open(root.path(), Path::new(name)).is_some(), is_served, "{name}");
        }
    }
}
