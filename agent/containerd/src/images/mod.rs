//! Images that need no registry: the sandbox image, and those of `agent/images`. All are pinned.

mod ctr;
mod folder;
mod pause;
mod pins;
mod reference;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use skiff_cri::{Cri, pb};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::config_toml::Setup;
use crate::files::{self, blocking};
use ctr::Ctr;
use folder::Folder;
pub(crate) use pause::name as pause_image_name;
use pins::{Pins, Record};
use reference::Reference;
use source::{Fingerprint, Kind};

/// How often the sandbox image is looked for; CRI has no events for images.
const PAUSE_CHECK: Duration = Duration::from_secs(15);
/// How long CRI may take to learn of an image from containerd's events.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The sandbox image's key among the records; no file has such a name.
const PAUSE_RECORD: &str = "/pause";

/// The cause of each failure, by the path of the file.
pub type ImageFailures = BTreeMap<PathBuf, String>;

/// Why the images of a file are not there.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The file cannot be read or decompressed.
    #[error("cannot read it: {0}")]
    Read(#[source] io::Error),
    /// The archive names no image.
    #[error("it holds no named image; save images by name, not by ID")]
    NoImage,
    /// A line of a list is malformed.
    #[error("line {line} is not an image name")]
    InvalidName {
        /// Counted from 1.
        line: usize,
    },
    /// An image of a list cannot be pulled.
    #[error("cannot pull {image}: {}", source.message())]
    Pull {
        /// Its name.
        image: String,
        /// What the runtime said.
        source: skiff_cri::Error,
    },
    /// CRI does not show an image that was imported.
    #[error("the runtime does not list {0} after its import; is it for this processor?")]
    NotListed(String),
    /// ctr cannot be run.
    #[error("cannot run ctr: {0}")]
    Spawn(#[source] io::Error),
    /// ctr took too long.
    #[error("ctr did not finish within {0:?}")]
    Timeout(Duration),
    /// ctr failed, with this message.
    #[error("ctr: {0}")]
    Ctr(String),
}

impl ImportError {
    /// Whether the cause may lie outside the file, as a full disk or a registry that is down does.
    fn may_pass(&self) -> bool {
        match self {
            ImportError::Read(error) => error.raw_os_error().is_some(),
            ImportError::NoImage | ImportError::InvalidName { .. } => false,
            _ => true,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Images {
    dir: PathBuf,
    builtin_pause: bool,
    extra_registries: Vec<String>,
    cri: Cri,
    ctr: Ctr,
    pins: Mutex<Pins>,
    first_pass: watch::Sender<bool>,
    failures: watch::Sender<ImageFailures>,
}

impl Images {
    pub(crate) async fn new(setup: &Setup, cri: Cri) -> Images {
        Images {
            dir: setup.config.images_dir(),
            builtin_pause: setup.config.custom_pause_image().is_none(),
            extra_registries: setup.config.extra_registries(),
            cri,
            ctr: Ctr::new(setup),
            // Beside the images, so that both are removed together.
            pins: Mutex::new(Pins::load(setup.config.root_dir().join("pinned-images.json")).await),
            first_pass: watch::Sender::new(false),
            failures: watch::Sender::default(),
        }
    }

    /// Starts watching the directory and the sandbox image.
    pub(crate) fn spawn(self: &Arc<Self>, tasks: &mut JoinSet<()>) {
        tasks.spawn(Folder::run(self.clone(), Kind::Archive));
        tasks.spawn(Folder::run(self.clone(), Kind::List));
        if self.builtin_pause {
            tasks.spawn(self.clone().keep_pause());
        }
    }

    pub(crate) async fn first_pass(&self) {
        // The sender is ours, so the channel cannot close.
        let _ = self.first_pass.subscribe().wait_for(|done| *done).await;
    }

    pub(crate) fn failures(&self) -> watch::Receiver<ImageFailures> {
        self.failures.subscribe()
    }

    /// Imports the built-in sandbox image unless it is there, and unpins that of an earlier release.
    pub(crate) async fn ensure_pause(&self) -> Result<(), ImportError> {
        let mut record = None;
        if self.builtin_pause {
            let name = pause::name();
            if !self.is_pinned(&name).await {
                self.ctr.import(|| Ok(Box::new(io::Cursor::new(pause::archive()?)) as Box<dyn Read>)).await?;
                self.ctr.set_pinned(&name, true).await?;
                self.wait_until_listed(&name).await?;
            }
            record = Some(Record { names: [name].into(), ..Record::default() });
        }
        self.pins.lock().await.set(&self.ctr, PAUSE_RECORD, record).await
    }

    async fn keep_pause(self: Arc<Self>) {
        let name = pause::name();
        loop {
            sleep(PAUSE_CHECK).await;
            if let Ok(None) = self.cri.image_status(&name).await {
                warn!(image = name, "the sandbox image was removed; importing it again");
                if let Err(error) = self.ensure_pause().await {
                    warn!(%error, "cannot import the sandbox image; will retry");
                }
            }
        }
    }

    async fn is_listed(&self, name: &str) -> bool {
        matches!(self.cri.image_status(name).await, Ok(Some(_)))
    }

    async fn is_pinned(&self, name: &str) -> bool {
        matches!(self.cri.image_status(name).await, Ok(Some(image)) if image.pinned)
    }

    async fn wait_until_listed(&self, name: &str) -> Result<(), ImportError> {
        let deadline = Instant::now() + VISIBLE_TIMEOUT;
        while !self.is_listed(name).await {
            if Instant::now() >= deadline {
                return Err(ImportError::NotListed(name.to_owned()));
            }
            sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Whether an earlier run has imported the file as it is, and its images are still there.
    async fn is_current(&self, file: &str, fingerprint: Fingerprint) -> bool {
        let Some(record) = self.pins.lock().await.records.get(file).cloned() else { return false };
        if record.fingerprint != Some(fingerprint) || record.registries != self.extra_registries {
            return false;
        }
        for name in &record.names {
            if !self.is_listed(name).await {
                return false;
            }
        }
        true
    }

    /// Whether an image of a file that was imported whole has been removed since. containerd before
    /// 1.6.22 does not tell the kubelet of pins, so there garbage collection can do that.
    async fn has_lost_image(&self, file: &str) -> bool {
        let record = self.pins.lock().await.records.get(file).cloned();
        for name in record.filter(|record| record.fingerprint.is_some()).unwrap_or_default().names {
            if let Ok(None) = self.cri.image_status(&name).await {
                return true;
            }
        }
        false
    }

    /// Gives the number of images.
    async fn import_archive(&self, file: &str, fingerprint: Fingerprint) -> Result<usize, ImportError> {
        let path = self.dir.join(file);
        let images = self.ctr.import(move || source::open_archive(&path)).await?;
        let mut names = BTreeSet::new();
        let pinned = async {
            for image in &images {
                // The names by which pods may ask for it: in full, by digest, and in the extra registries.
                let mut aliases = BTreeSet::new();
                if let Some(reference) = Reference::parse(&image.name) {
                    aliases.extend([reference.name(), reference.with_digest(&image.digest)]);
                    aliases
                        .extend(self.extra_registries.iter().map(|registry| reference.in_registry(registry)));
                }
                self.pin(&image.name, aliases, &mut names).await?;
            }
            Ok(images.len())
        };
        let result = pinned.await;
        self.record(file, fingerprint, names, result).await
    }

    /// Pulls what is missing; one image that fails does not stop the others. Gives the number of images.
    async fn pull_list(&self, file: &str, fingerprint: Fingerprint) -> Result<usize, ImportError> {
        let path = self.dir.join(file);
        let text = blocking(move || files::read_text(&path)).await.map_err(ImportError::Read)?;
        let (mut names, mut errors) = (BTreeSet::new(), Vec::new());
        for image in source::parse_list(&text) {
            let pulled = async {
                let image = image?;
                if !self.is_listed(&image).await {
                    let spec = pb::ImageSpec { image: image.clone(), ..pb::ImageSpec::default() };
                    let request =
                        pb::PullImageRequest { image: Some(spec), ..pb::PullImageRequest::default() };
                    let failed = |source| ImportError::Pull { image: image.clone(), source };
                    self.cri.pull_image(request).await.map_err(failed)?;
                }
                self.pin(&image, BTreeSet::new(), &mut names).await
            };
            errors.extend(pulled.await.err());
        }
        // One that may pass comes first, since it decides whether the list is tried again.
        let result = errors.into_iter().min_by_key(|error| !error.may_pass()).map_or(Ok(names.len()), Err);
        self.record(file, fingerprint, names, result).await
    }

    /// Pins an image under its name and its aliases, and adds them to `pinned`.
    async fn pin(
        &self,
        name: &str,
        mut aliases: BTreeSet<String>,
        pinned: &mut BTreeSet<String>,
    ) -> Result<(), ImportError> {
        self.ctr.set_pinned(name, true).await?;
        pinned.insert(name.to_owned());
        aliases.remove(name);
        if !aliases.is_empty() {
            let aliases = Vec::from_iter(aliases);
            pinned.extend(aliases.iter().cloned());
            self.ctr.tag(name, &aliases).await?;
            for alias in &aliases {
                self.wait_until_listed(alias).await?;
            }
        }
        Ok(())
    }

    /// Records what a file has pinned. After a failure, what it had pinned before stays pinned too.
    async fn record(
        &self,
        file: &str,
        fingerprint: Fingerprint,
        mut names: BTreeSet<String>,
        result: Result<usize, ImportError>,
    ) -> Result<usize, ImportError> {
        let mut pins = self.pins.lock().await;
        if let (Err(_), Some(old)) = (&result, pins.records.get(file)) {
            names.extend(old.names.iter().cloned());
        }
        let fingerprint = result.is_ok().then_some(fingerprint);
        let record = Record { fingerprint, registries: self.extra_registries.clone(), names };
        pins.set(&self.ctr, file, Some(record)).await.and(result)
    }

    /// Publishes a file's failure or its recovery; logs a failure when it is new.
    fn report(&self, path: PathBuf, error: Option<&ImportError>) {
        self.failures.send_if_modified(|failures| match error.map(ImportError::to_string) {
            None => failures.remove(&path).is_some(),
            Some(error) if failures.get(&path) == Some(&error) => false,
            Some(error) => {
                warn!(?path, error, "cannot import images");
                failures.insert(path, error);
                true
            }
        });
    }
}
