//! Sets one volume up, for as long as that takes. Upstream: `pkg/volume/util/operationexecutor`.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use skiff_kube::Object;
use skiff_kube::core::{PersistentVolume, Pod};
use skiff_volumes::{FsGroup, MountOptions, Mounted, Mounter, VolumeError, VolumeMetrics};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::claim::{self, Claim, ClaimError};
use super::{History, Ready, Source, exclusive, expand, stats};
use crate::context::Context;
use crate::job::blocking;
use crate::state::{Kill, KillCause};

/// On a PersistentVolume: a group that its pods get.
const GID_ANNOTATION: &str = "pv.beta.kubernetes.io/gid";
const ATTACH_LIMIT_REASON: &str = "VolumeAttachmentLimitExceeded";
/// The pause before a retry is this share of the time that the volume has failed for, within the two bounds. So a
/// claim that is bound a moment late delays its pod by a fraction of that moment.
const PAUSE_DIVISOR: u32 = 4;
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_secs(15);
/// After a failed mount, which may have run programs.
const MIN_MOUNT_PAUSE: Duration = Duration::from_millis(500);
/// The Node authorizer and the binder may be this late without an event.
const QUIET: Duration = Duration::from_secs(1);
/// An event is repeated this often, and a step that takes this long gets one.
const EVENT_INTERVAL: Duration = Duration::from_secs(60);

/// Displays as the message of an event.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("Unable to attach or mount volumes: error processing PVC {0}: {1}")]
    Claim(String, ClaimError),
    #[error("MountVolume.SetUp failed for volume {0:?} : {1}")]
    Mount(String, VolumeError),
    #[error("MountVolume.SetUp failed for volume {0:?} : {1}")]
    Exclusive(String, exclusive::Error),
    #[error("MapVolume.SetUpDevice failed for volume {0:?} : {1}")]
    Map(String, VolumeError),
    #[error("MountVolume.SetUp failed for volume {0:?} : {1} volumes do not support volumeMode Block")]
    NoBlock(String, &'static str),
}

/// The set-up of one of a pod's volumes.
pub(super) struct Operation {
    pub(super) context: Arc<Context>,
    pub(super) pod: Arc<Pod>,
    pub(super) mounter: Mounter,
    /// The volume's name in the pod.
    pub(super) name: String,
    pub(super) source: Source,
    pub(super) history: History,
    pub(super) _running: watch::Receiver<()>,
}

impl Operation {
    /// Each attempt reads the claim and the volume again, so a correction of either takes effect.
    pub(super) async fn run(self) -> Ready {
        let began = Instant::now();
        let mut recorded: Option<(String, Instant)> = None;
        let mut metrics = Box::<VolumeMetrics>::default();
        loop {
            let result = self.attempt(&mut metrics).await;
            metrics.finish(result.is_ok());
            let failure = match result {
                Ok(ready) => return Ready { _metrics: Some(metrics), ..ready },
                Err(failure) => failure,
            };
            let (reason, min_pause, quiet) = match failure {
                Failure::Claim(..) | Failure::Exclusive(..) => ("FailedMount", MIN_PAUSE, QUIET),
                Failure::Map(..) => ("FailedMapVolume", MIN_MOUNT_PAUSE, Duration::ZERO),
                Failure::Mount(..) | Failure::NoBlock(..) => ("FailedMount", MIN_MOUNT_PAUSE, Duration::ZERO),
            };
            let message = failure.to_string();
            let is_repeat =
                recorded.as_ref().is_some_and(|(last, at)| *last == message && at.elapsed() < EVENT_INTERVAL);
            if !is_repeat && began.elapsed() >= quiet {
                self.warn(reason, message.clone());
                recorded = Some((message, Instant::now()));
            }
            sleep((began.elapsed() / PAUSE_DIVISOR).clamp(min_pause, MAX_PAUSE)).await;
        }
    }

    async fn attempt(&self, metrics: &mut VolumeMetrics) -> Result<Ready, Failure> {
        let failed = |error| Failure::Mount(self.name.clone(), error);
        match &self.source {
            Source::Claim { name, is_ephemeral, read_only } => {
                let claim =
                    Claim { pod: &self.pod, name, is_ephemeral: *is_ephemeral, history: self.history };
                let volume = claim.volume(&self.context).await;
                let volume = volume
                    .map_err(|error| Failure::Claim(format!("{}/{name}", self.pod.namespace()), error))?;
                let acquired = exclusive::acquire(&self.context, &claim, &volume).await;
                acquired.map_err(|error| Failure::Exclusive(volume.name().to_owned(), error))?;
                let gid =
                    volume.annotation(GID_ANNOTATION).and_then(|gid| gid.parse::<u32>().ok()).map(i64::from);
                metrics.start(&plugin(&volume));
                Ok(Ready { gid, ..self.persistent(Arc::new(volume), *read_only).await? })
            }
            Source::Csi(source) => {
                // Without the driver, of which a pod can name any.
                metrics.start("csi");
                self.csi(skiff_csi::Source::Inline(source.clone())).await.map_err(failed)
            }
            Source::Nfs(source) => {
                metrics.start("nfs");
                let mounted =
                    self.watched(self.mounter.nfs(&self.name, source, &MountOptions::default())).await;
                Ok(self.mounted(mounted.map_err(failed)?))
            }
        }
    }

    async fn persistent(&self, volume: Arc<PersistentVolume>, read_only: bool) -> Result<Ready, Failure> {
        let (name, spec) = (volume.name(), volume.spec.clone().unwrap_or_default());
        let failed = |error| Failure::Mount(name.to_owned(), error);
        let is_block = claim::is_block(&spec);
        let mut options = MountOptions::default();
        options.options = spec.mount_options.clone().unwrap_or_default();
        (options.read_only, options.fs_group) = (read_only, FsGroup::of(&self.pod).map_err(failed)?);

        if spec.csi.is_some() {
            let source = skiff_csi::Source::Persistent { volume: volume.clone(), read_only };
            Ok(Ready { is_block, ..self.csi(source).await.map_err(failed)? })
        } else if let Some(source) = spec.local.as_ref().filter(|_| is_block) {
            let path = self.watched(self.mounter.map_local_device(name, source)).await;
            let path = path.map_err(|error| Failure::Map(name.to_owned(), error))?;
            Ok(Ready { path, is_block, _expander: expand::start(self, &volume), ..Ready::default() })
        } else if is_block {
            Err(Failure::NoBlock(name.to_owned(), claim::source_kind(&spec)))
        } else if let Some(source) = &spec.local {
            let mounted = self.watched(self.mounter.local(name, source, &options)).await.map_err(failed)?;
            let expander = if mounted.read_only { None } else { expand::start(self, &volume) };
            Ok(Ready { relabel: !mounted.read_only, _expander: expander, ..self.mounted(mounted) })
        } else if let Some(source) = &spec.nfs {
            Ok(self.mounted(self.watched(self.mounter.nfs(name, source, &options)).await.map_err(failed)?))
        } else if let Some(source) = &spec.host_path {
            let path = self.watched(self.mounter.host_path(source)).await.map_err(failed)?;
            if !options.options.is_empty() {
                self.warn(
                    "IgnoredMountOptions",
                    format!("volume {name:?}: mountOptions have no effect on a hostPath"),
                );
            }
            Ok(Ready { path, ..Ready::default() })
        } else {
            Err(failed(VolumeError::Unsupported(claim::source_kind(&spec))))
        }
    }

    fn mounted(&self, mounted: Mounted) -> Ready {
        for warning in &mounted.warnings {
            self.warn(warning.reason(), format!("volume {:?}: {warning}", self.name));
        }
        let tracked = stats::track_filesystem(self, &mounted.path);
        Ready {
            path: mounted.path,
            read_only: mounted.read_only,
            _tracked: Some(tracked),
            ..Ready::default()
        }
    }

    /// The mount retries, and records the driver's failures, by itself.
    async fn csi(&self, source: skiff_csi::Source) -> Result<Ready, VolumeError> {
        let changed = Arc::new(Notify::new());
        let mount = self.context.csi.mount(&self.pod, &self.name, source, changed.clone());
        let published = loop {
            if let Some(published) = mount.published() {
                break published;
            }
            if let Some(cause) = mount.attach_limit_error().filter(|_| self.history != History::Running) {
                self.reject(&cause);
            }
            changed.notified().await;
        };
        if let Some(mut group) = FsGroup::of(&self.pod)?.filter(|_| published.apply_fs_group) {
            group.on_root_mismatch |= self.history == History::Running;
            if let Some(warning) = self.watched(self.mounter.set_ownership(&published.path, group)).await? {
                self.warn(warning.reason(), format!("volume {:?}: {warning}", self.name));
            }
        }
        let target = published.path.clone();
        let relabel =
            !published.read_only && blocking(move || skiff_csi::supports_selinux_relabel(&target)).await;
        Ok(Ready {
            relabel,
            path: published.path,
            read_only: published.read_only,
            csi: Some(mount),
            _tracked: Some(stats::track_csi(self)),
            ..Ready::default()
        })
    }

    /// Fails a pod whose volume the node has no room for, so that its controller replaces it.
    fn reject(&self, cause: &str) {
        let Some(handle) = self.context.pods.get(self.pod.uid()) else { return };
        self.warn(ATTACH_LIMIT_REASON, cause.to_owned());
        handle.kill(Kill {
            cause: KillCause::Rejected,
            reason: ATTACH_LIMIT_REASON.to_owned(),
            message: format!("Pod was rejected: {cause}"),
            grace: None,
        });
    }

    /// Records events while a step takes long. It is not given up: another attempt would hang beside it.
    async fn watched<T>(&self, step: impl Future<Output = T>) -> T {
        let mut step = pin!(step);
        loop {
            if let Ok(result) = timeout(EVENT_INTERVAL, &mut step).await {
                return result;
            }
            let cause = "its storage does not answer, or it is still being formatted or given its fsGroup";
            self.warn(
                "FailedMount",
                format!("Unable to attach or mount volume {:?} yet: {cause}", self.name),
            );
        }
    }

    fn warn(&self, reason: &str, message: String) {
        self.context.recorder.warning(&self.pod.reference(), reason, message);
    }
}

/// The name of upstream's plugin, without `kubernetes.io/`.
fn plugin(volume: &PersistentVolume) -> String {
    let spec = volume.spec.clone().unwrap_or_default();
    match &spec.csi {
        Some(csi) => format!("csi:{}", csi.driver),
        None if spec.local.is_some() => "local-volume".to_owned(),
        None if spec.host_path.is_some() => "host-path".to_owned(),
        None => claim::source_kind(&spec).to_owned(),
    }
}
