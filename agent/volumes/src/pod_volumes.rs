//! Reconciles one pod's volumes with its spec and their sources. Upstream: pkg/kubelet/volumemanager.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::join_all;
use skiff_kube::core::Pod;
use skiff_kube::{Backoff, Object, ResourceList};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::empty_dir::{self, Medium};
use crate::error::PathError;
use crate::memory::Owner;
use crate::metrics::VolumeMetrics;
use crate::projected::{self, Inputs, Pass, Tokens};
use crate::spec::{self, Projected, Source};
use crate::{DiskUsage, atomic_writer, blocking, check_limits, host_path, layout, nested, sub_path};
use crate::{RETRY, SetUp, Sources, SubPathCause, SubPathError, Volume, VolumeError, VolumeFailure};

/// The volumes of one pod. Dropping it changes nothing on disk, and a new one adopts what is there.
pub struct PodVolumes {
    pod_dir: PodDir,
    /// With a lock of its own: a subPath in a volume that hangs must not hold up the pod's tokens.
    sub_paths: PodDir,
    states: BTreeMap<String, State>,
    /// The volumes that the caller sets up.
    external: BTreeMap<String, Option<Volume>>,
}

struct PodDir {
    path: PathBuf,
    /// Held by the thread that works in the directory, which runs on when its caller is dropped.
    lock: Arc<Mutex<()>>,
}

impl PodDir {
    /// Runs `write` on a volume's directory, within the budget if the medium is memory.
    async fn fill(
        &self,
        pod: &Pod,
        dir: PathBuf,
        medium: Medium,
        usage: DiskUsage,
        write: impl FnOnce(&Path) -> Result<(), PathError> + Send + 'static,
    ) -> Result<(), VolumeError> {
        let owner = Owner { namespace: pod.namespace().to_owned(), pod_dir: self.path.clone() };
        self.run(move || match medium {
            Medium::Disk => Ok(write(&dir)?),
            _ => owner.fill(&dir, usage, || Ok(write(&dir)?)),
        })
        .await
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let guard = self.lock.clone().lock_owned().await;
        blocking(move || {
            let _guard = guard;
            work()
        })
        .await
    }
}

impl PodVolumes {
    /// For the pod whose directory is `pod_dir`, `ROOT/pods/UID`. It is created when a volume needs it.
    pub fn new(pod_dir: PathBuf) -> Self {
        let dir = || PodDir { path: pod_dir.clone(), lock: Arc::default() };
        Self { pod_dir: dir(), sub_paths: dir(), states: BTreeMap::new(), external: BTreeMap::new() }
    }

    /// Leaves a volume to the caller, as a claim must be, and says where it is; `None` while it is not set up.
    pub fn set_external(&mut self, name: &str, volume: Option<Volume>) {
        // One with a bad name stays here, to be refused.
        if layout::is_dns_label(name) {
            self.external.insert(name.to_owned(), volume);
        }
    }

    /// Sets up or updates the volumes that a container mounts. Does no I/O where nothing changed.
    ///
    /// Call it at every change of the pod or of a source, and at [`SetUp::refresh_at`].
    pub async fn set_up(&mut self, pod: &Pod, allocatable: &ResourceList, sources: &dyn Sources) -> SetUp {
        let mut mounted = spec::mounted(pod);
        if let (Err(error), Some(last)) = (check_limits(pod), mounted.last()) {
            return SetUp {
                failures: vec![VolumeFailure { volume: (*last).to_owned(), error }],
                refresh_at: None,
            };
        }
        mounted.retain(|name| !self.external.contains_key(*name));
        self.states.retain(|name, _| mounted.contains(name.as_str()));
        for name in mounted {
            self.states.entry(name.to_owned()).or_insert_with(State::new);
        }
        let (mount_points, pass) = (nested::mount_points(pod), Pass::default());
        let inputs = Inputs { pod, allocatable, sources, mount_points: &mount_points, pass: &pass };
        let mut reconciles = Vec::new();
        for (name, state) in &mut self.states {
            reconciles.push(state.reconcile(&self.pod_dir, name, inputs));
        }
        let results = join_all(reconciles).await;

        let mut outcome = SetUp::default();
        for ((name, state), result) in self.states.iter_mut().zip(results) {
            let retry_at = match &result {
                // A token has its own back-off.
                Ok(()) | Err(VolumeError::Token(_)) => {
                    state.backoff.reset();
                    None
                }
                Err(error) if error.is_permanent() => None,
                Err(_) => Some(Instant::now() + state.backoff.delay()),
            };
            let renewals = state.tokens.values().map(|token| token.due);
            outcome.refresh_at = renewals.chain(retry_at).chain(outcome.refresh_at).min();
            outcome.failures.extend(result.err().map(|error| VolumeFailure { volume: name.clone(), error }));
        }
        outcome
    }

    /// A volume, once it is set up. It stays usable when a later update fails.
    pub fn volume(&self, name: &str) -> Option<&Volume> {
        self.external.get(name).or_else(|| Some(&self.states.get(name)?.volume))?.as_ref()
    }

    /// Binds `sub_path` of a volume to a place that the pod cannot change, and gives that place.
    ///
    /// Call it before each start of the container, which then sees the volume's current content.
    pub async fn sub_path(
        &self,
        volume: &str,
        container: &str,
        mount_index: usize,
        sub_path: &str,
    ) -> Result<PathBuf, SubPathError> {
        let failure =
            |cause| SubPathError::Prepare { volume: volume.into(), container: container.into(), cause };
        if sub_path.starts_with('/') {
            return Err(SubPathError::Absolute(sub_path.to_owned()));
        }
        if sub_path.split('/').any(|part| part == "..") {
            return Err(SubPathError::Backstep(sub_path.to_owned()));
        }
        if !layout::is_dns_label(container) {
            return Err(failure(SubPathCause::InvalidContainer));
        }
        let Some(Volume::Path { path, .. }) = self.volume(volume) else {
            return Err(failure(SubPathCause::NoPath));
        };
        let target = layout::sub_path_target(&self.pod_dir.path, volume, container, mount_index);
        let (path, sub_path) = (path.clone(), PathBuf::from(sub_path));
        self.sub_paths
            .run(move || sub_path::bind(&path, &sub_path, &target).map(|()| target))
            .await
            .map_err(failure)
    }
}

struct State {
    volume: Option<Volume>,
    /// Of the payload that is on disk. The hasher's key is random, so nobody can aim for a collision.
    digest: Option<u64>,
    hasher: RandomState,
    tokens: Tokens,
    backoff: Backoff,
    metrics: VolumeMetrics,
}

impl State {
    fn new() -> Self {
        Self {
            volume: None,
            digest: None,
            hasher: RandomState::new(),
            tokens: Tokens::new(),
            backoff: RETRY,
            metrics: VolumeMetrics::default(),
        }
    }

    async fn reconcile(
        &mut self,
        pod_dir: &PodDir,
        name: &str,
        inputs: Inputs<'_>,
    ) -> Result<(), VolumeError> {
        let source = spec::source(inputs.pod, name)?;
        if self.volume.is_none() {
            self.metrics.start(source.plugin());
        }
        let result = self.set_up(pod_dir, name, source, inputs).await;
        self.metrics.finish(self.volume.is_some());
        result
    }

    async fn set_up(
        &mut self,
        pod_dir: &PodDir,
        name: &str,
        source: Source<'_>,
        inputs: Inputs<'_>,
    ) -> Result<(), VolumeError> {
        self.volume = Some(match source {
            Source::Projected(volume) => return self.project(pod_dir, name, &volume, inputs).await,
            _ if self.volume.is_some() => return Ok(()),
            Source::EmptyDir(source) => {
                let medium = Medium::of(&source, inputs.pod, inputs.allocatable)?;
                let fs_group = spec::fs_group(inputs.pod)?;
                let path = layout::volume_dir(&pod_dir.path, "empty-dir", name);
                let create = move |dir: &Path| empty_dir::set_up(dir, medium, fs_group);
                pod_dir.fill(inputs.pod, path.clone(), medium, DiskUsage::default(), create).await?;
                Volume::Path { path, read_only: false, managed: true }
            }
            Source::HostPath(source) => {
                let source = source.clone();
                let path = pod_dir.run(move || host_path::set_up(&source)).await?;
                Volume::Path { path, read_only: false, managed: false }
            }
            Source::Image(source) => match source.reference.clone().unwrap_or_default() {
                empty if empty.is_empty() => {
                    return Err(VolumeError::invalid("image", "", "must not be empty"));
                }
                reference => Volume::Image { reference, pull_policy: source.pull_policy.clone() },
            },
        });
        Ok(())
    }

    async fn project(
        &mut self,
        pod_dir: &PodDir,
        name: &str,
        volume: &Projected<'_>,
        inputs: Inputs<'_>,
    ) -> Result<(), VolumeError> {
        let dir = layout::volume_dir(&pod_dir.path, volume.plugin, name);
        let usable = Volume::Path { path: dir.clone(), read_only: true, managed: true };
        projected::renew_tokens(volume, &mut self.tokens, inputs).await;
        let updated = self.update(pod_dir, name, dir.clone(), volume, inputs).await;
        // What an earlier run of the agent wrote serves while the sources cannot be had.
        if self.volume.is_none()
            && (updated.is_ok() || pod_dir.run(move || atomic_writer::is_complete(&dir)).await)
        {
            self.volume = Some(usable);
        }
        updated?;
        let failed_renewal = self.tokens.values().find_map(|token| token.error.clone());
        failed_renewal.map_or(Ok(()), |error| Err(VolumeError::Token(error)))
    }

    async fn update(
        &mut self,
        pod_dir: &PodDir,
        name: &str,
        dir: PathBuf,
        volume: &Projected<'_>,
        inputs: Inputs<'_>,
    ) -> Result<(), VolumeError> {
        let mount_points = inputs.mount_points.get(name).cloned().unwrap_or_default();
        let payload = projected::collect(volume, &self.tokens, &mount_points, inputs).await?;
        let digest = Some(self.hasher.hash_one(&payload));
        if self.digest != digest {
            self.digest = None;
            let medium = if volume.in_memory {
                Medium::memory(None, inputs.pod, inputs.allocatable)
            } else {
                Medium::Disk
            };
            let usage = payload.usage();
            let write = move |dir: &Path| {
                empty_dir::set_up(dir, medium, payload.fs_group)?;
                atomic_writer::write(dir, &payload)?;
                nested::create(dir, &mount_points)
            };
            pod_dir.fill(inputs.pod, dir, medium, usage, write).await?;
            self.digest = digest;
        }
        Ok(())
    }
}
