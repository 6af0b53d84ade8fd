//! Pulls with a pod's credentials that are under way. A crash between such a pull and its record would otherwise
//! leave the image to every pod. Upstream: `ImagePullIntent` of `pkg/kubelet/images/pullmanager`.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use skiff_cri::Cri;

use super::records::Record;
use crate::files;
use crate::job::blocking;

/// Has a file with the image's name for each pull. The version of that format is in the name.
const DIR: &str = "pull-intents-v1";

/// Dropping it removes its file.
pub(super) struct Intent(PathBuf);

impl Intent {
    /// Call [`recover`] first. Blocks.
    pub(super) fn record(root_dir: &Path, image: &str) -> io::Result<Intent> {
        static SERIAL: AtomicU64 = AtomicU64::new(0);
        let dir = root_dir.join(DIR);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let file = dir.join(SERIAL.fetch_add(1, Ordering::Relaxed).to_string());
        files::replace(&file, image.as_bytes()).map(|()| Intent(file))
    }
}

impl Drop for Intent {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Restricts the images that an earlier run has pulled and not recorded, until a pod pulls them again.
pub(super) async fn recover(root_dir: &Path, cri: &Cri) -> skiff_cri::Result<()> {
    let dir = root_dir.join(DIR);
    let left: Vec<(String, PathBuf)> = blocking(move || {
        let files = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        files.map(|file| (fs::read_to_string(&file).unwrap_or_default(), file)).collect()
    })
    .await;
    for (name, file) in left {
        let image = match cri.image_status(&name).await {
            Err(error) if error.is_unavailable() => return Err(error),
            found => found.ok().flatten(),
        };
        let record = image.map(|image| Record::of(root_dir, &image.id));
        let settle =
            move || record.map_or(Ok(()), |record| record.restrict()).and_then(|()| fs::remove_file(file));
        if let Err(error) = blocking(settle).await {
            tracing::warn!(image = name, %error, "cannot record an interrupted pull");
        }
    }
    Ok(())
}
