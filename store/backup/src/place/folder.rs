//! A local directory.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use futures::StreamExt;
use sha2::{Digest, Sha256};
use tempfile::NamedTempFile;

use super::share::Share;
use super::{Backend, Told, check_name, infos, sort, taken};
use crate::repository::UNPACKED;
use crate::stream::{CHUNK, Outgoing, pipe};
use crate::sums::hex;
use crate::{ByteStream, Entry, Error, Info, Origin, Result, sidecar};

/// Names of partial files, never valid for a snapshot.
const PART: (&str, &str) = (".snapshot-", ".part");
/// A partial file unmodified for this long was left by a dead writer.
const LEFT: Duration = Duration::from_secs(60 * 60);
/// Age after which a diff's scratch directory is abandoned.
const LEFT_UNPACKED: Duration = Duration::from_secs(24 * 60 * 60);

/// A directory; it and its files are owner-only.
#[derive(Debug, Clone)]
pub struct Folder {
    dir: PathBuf,
    mount_record: Option<PathBuf>,
}

impl Folder {
    /// The directory is created on the first write.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into(), mount_record: None }
    }

    /// Makes listing, writing and deleting fail while the directory or the mount that the file `record` knows is gone.
    #[must_use]
    pub fn with_mount_record(self, record: PathBuf) -> Self {
        Self { mount_record: Some(record), ..self }
    }

    /// Updates the file of [`Folder::with_mount_record`], as each write does.
    ///
    /// # Errors
    /// [`Error::Refused`] if the directory or its mount is gone.
    pub async fn record_mount(&self) -> Result<()> {
        self.blocking(Folder::record_mount_now).await
    }

    fn record_mount_now(&self) -> Result<()> {
        if let Some(share) = self.check_share()? {
            share.record();
        }
        Ok(())
    }

    fn check_share(&self) -> Result<Option<Share<'_>>> {
        self.mount_record.as_ref().map(|record| Share::check(&self.dir, record)).transpose()
    }

    /// The file's path.
    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn failed(&self) -> impl Fn(io::Error) -> Error + use<> {
        let dir = self.dir.display().to_string();
        move |error| Error::place(&dir, error)
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Folder) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let folder = self.clone();
        let done = tokio::task::spawn_blocking(move || work(&folder)).await;
        done.map_err(|error| Error::place(self.dir.display(), error))?
    }

    fn sidecar(&self, name: &str) -> PathBuf {
        self.dir.join(sidecar::FOLDER).join(name)
    }

    fn list_now(&self) -> Result<Vec<Entry>> {
        self.check_share()?;
        let entries = match fs::read_dir(&self.dir) {
            Ok(entries) => entries,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(e) => return Err(self.failed()(e)),
        };
        let mut found = Vec::new();
        for entry in entries {
            let name = entry.map_err(self.failed())?.file_name();
            // Neither we nor K3s create such names.
            let Some(name) = name.to_str().filter(|name| check_name(name).is_ok()) else { continue };
            found.extend(self.find_now(name)?);
        }
        sort(&mut found);
        Ok(found)
    }

    fn find_now(&self, name: &str) -> Result<Option<Entry>> {
        let data = match fs::metadata(self.path(name)) {
            Ok(data) => data,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(self.failed()(e)),
        };
        if !data.is_file() {
            return Ok(None);
        }
        let text = fs::read(self.sidecar(name));
        let mut entry = text.as_ref().ok().and_then(|text| sidecar::decode(text)).unwrap_or_else(|| {
            let changed = data.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
            Info { size: data.len(), ..Info::of_name(name, changed.map_or(0, |at| at.as_millis() as i64)) }
                .into()
        });
        entry.unreadable = text.err().filter(|e| e.kind() != io::ErrorKind::NotFound).map(|e| e.to_string());
        entry.info.name = name.to_owned();
        entry.info.location = self.location(name);
        Ok(Some(entry))
    }

    /// A temporary file, deleted unless it is persisted.
    fn part(&self, dir: &Path, prefix: &str) -> io::Result<NamedTempFile> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        tempfile::Builder::new().prefix(prefix).suffix(PART.1).tempfile_in(dir)
    }

    /// Deletes leftovers of processes killed during a write with this prefix, or during a diff.
    fn sweep(&self, prefix: &str) -> io::Result<()> {
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let name = entry.file_name();
            let name = name.to_string_lossy();
            let age = || SystemTime::now().duration_since(entry.metadata().ok()?.modified().ok()?).ok();
            if name.starts_with(prefix) && name.ends_with(PART.1) && age().is_some_and(|age| age > LEFT) {
                fs::remove_file(entry.path())?;
            } else if name.starts_with(UNPACKED) && age().is_some_and(|age| age > LEFT_UNPACKED) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }

    /// Renames a complete file into place, with its sidecar.
    fn keep(&self, info: &Info, origin: Option<&Origin>, part: NamedTempFile) -> Result<()> {
        part.as_file().sync_all().map_err(self.failed())?;
        self.record_mount_now()?;
        let known = self.dir.join(sidecar::FOLDER);
        let mut beside = self.part(&known, PART.0).map_err(self.failed())?;
        beside.write_all(&sidecar::encode(info, origin)).map_err(self.failed())?;
        beside.as_file().sync_all().map_err(self.failed())?;
        // With two writers of one name, the second must not replace the first's sidecar.
        let dir = File::open(&self.dir).map_err(self.failed())?;
        dir.lock().map_err(self.failed())?;
        if self.path(&info.name).exists() {
            return Err(taken(&self.location(&info.name)));
        }
        beside.persist(self.sidecar(&info.name)).map_err(|e| self.failed()(e.error))?;
        File::open(&known).and_then(|known| known.sync_all()).map_err(self.failed())?;
        part.persist_noclobber(self.path(&info.name)).map_err(|e| self.failed()(e.error))?;
        dir.sync_all().map_err(self.failed())
    }
}

#[async_trait]
impl Backend for Folder {
    fn location(&self, name: &str) -> String {
        format!("file://{}", self.path(name).display())
    }

    fn local_path(&self, name: &str) -> Option<PathBuf> {
        Some(self.path(name))
    }

    async fn list(&self) -> Result<Vec<Info>> {
        self.entries().await.map(infos)
    }

    async fn entries(&self) -> Result<Vec<Entry>> {
        self.blocking(Folder::list_now).await
    }

    async fn find(&self, name: &str) -> Result<Option<Info>> {
        Ok(self.entry(name).await?.map(|entry| entry.info))
    }

    async fn entry(&self, name: &str) -> Result<Option<Entry>> {
        check_name(name)?;
        let name = name.to_owned();
        self.blocking(move |folder| folder.check_share().and_then(|_| folder.find_now(&name))).await
    }

    async fn write(&self, name: &str, content: ByteStream, told: Told) -> Result<Info> {
        self.write_entry(name, content, told, None).await
    }

    async fn write_entry(
        &self,
        name: &str,
        mut content: ByteStream,
        told: Told,
        origin: Option<&Origin>,
    ) -> Result<Info> {
        check_name(name)?;
        if self.path(name).exists() {
            return Err(taken(&self.location(name)));
        }
        // Clusters that share the directory sweep only their own files.
        let cluster = origin.map(|origin| hex(&Sha256::digest(&origin.cluster)[..8])).unwrap_or_default();
        let prefix = format!("{}{cluster}", PART.0);
        let begin = move |folder: &Folder| {
            folder.check_share()?;
            let part = folder.part(&folder.dir, &prefix).map_err(folder.failed())?;
            if let Err(error) = folder.sweep(&prefix) {
                tracing::warn!(dir = %folder.dir.display(), %error, "failed to delete the files of an incomplete snapshot");
            }
            Ok(part)
        };
        let mut part = self.blocking(begin).await?;
        while let Some(piece) = content.next().await {
            let piece = piece?;
            part = self
                .blocking(move |folder| part.write_all(&piece).map(|()| part).map_err(folder.failed()))
                .await?;
        }
        let info = Info { location: self.location(name), ..told.await? };
        let origin = origin.cloned();
        self.blocking(move |folder| folder.keep(&info, origin.as_ref(), part).map(|()| info)).await
    }

    async fn read(&self, name: &str) -> Result<ByteStream> {
        check_name(name)?;
        let path = self.path(name);
        let mut file = File::open(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Error::Refused(format!("snapshot {} not found", path.display())),
            _ => Error::place(path.display(), error),
        })?;
        let (mut out, stream) = pipe();
        tokio::task::spawn_blocking(move || {
            let mut buffer = vec![0; CHUNK];
            loop {
                let sent = match file.read(&mut buffer) {
                    Ok(0) => return out.finish(),
                    Ok(len) => out.write_all(&buffer[..len]),
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                    Err(error) => {
                        Outgoing::fail(&out.alarm(), Error::place(path.display(), error));
                        return Ok(());
                    }
                };
                // The reader is gone.
                sent?;
            }
        });
        Ok(stream)
    }

    async fn delete(&self, name: &str) -> Result<()> {
        check_name(name)?;
        let files = [self.path(name), self.sidecar(name)];
        self.blocking(move |folder| {
            folder.check_share()?;
            for file in files {
                match fs::remove_file(&file) {
                    Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(folder.failed()(e)),
                    _ => {}
                }
            }
            Ok(())
        })
        .await
    }
}
