//! The volumes of a pod that may be slow or hang: claims, nfs and CSI. Upstream: `pkg/kubelet/volumemanager`.
//!
//! Each is set up by a job, which retries, records its own events and wakes the pod's worker once it has succeeded.

mod claim;
mod exclusive;
mod expand;
mod set_up;
mod stats;
mod tear_down;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skiff_kube::core::{self, CSIVolumeSource, NFSVolumeSource, Pod};
use skiff_kube::{Task, pod, storage};
use skiff_volumes::{Mounter, PodVolumes, Volume};
use tokio::sync::watch;

pub(crate) use tear_down::Progress;

use crate::context::Context;
use crate::job::Job;
use crate::names::is_dns_label;
use crate::state::PodHandle;
use set_up::Operation;
use tear_down::TearDown;

/// How far a pod had come when one of its volumes was first seen: beyond `New` after a restart of the kubelet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum History {
    New,
    /// It has a sandbox, so it was allowed to use its claims.
    Started,
    /// A container runs, so the volumes have their ownership too.
    Running,
}

/// Volumes of the pod that name the same claim are set up once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Claim(String),
    Inline(String),
}

#[derive(Clone)]
enum Source {
    Claim { name: String, is_ephemeral: bool, read_only: bool },
    Csi(CSIVolumeSource),
    Nfs(NFSVolumeSource),
}

enum State {
    Pending(Job<Ready>),
    Ready(Ready),
}

/// A volume that containers can use.
#[derive(Default)]
struct Ready {
    path: PathBuf,
    read_only: bool,
    /// `path` is a block device.
    is_block: bool,
    /// It may be relabelled for SELinux.
    relabel: bool,
    /// A group that the PersistentVolume gives the containers.
    gid: Option<i64>,
    csi: Option<skiff_csi::Mount>,
    _expander: Option<Task>,
    _tracked: Option<skiff_stats::Tracked>,
    _metrics: Option<Box<skiff_volumes::VolumeMetrics>>,
}

/// The persistent and CSI volumes of one pod. Dropping it unmounts nothing, and a new one adopts what is there.
pub(crate) struct VolumeManager {
    context: Arc<Context>,
    handle: Arc<PodHandle>,
    mounter: Mounter,
    states: BTreeMap<Key, State>,
    /// Closed while no set-up or expander runs. A job that is dropped ends a moment later.
    operations: watch::Sender<()>,
    tear_down: Option<TearDown>,
}

impl VolumeManager {
    pub(crate) fn new(context: Arc<Context>, handle: Arc<PodHandle>) -> VolumeManager {
        let mounter = Mounter::new(context.config.pod_dir(&handle.uid));
        VolumeManager {
            context,
            handle,
            mounter,
            states: BTreeMap::new(),
            operations: watch::Sender::new(()),
            tear_down: None,
        }
    }

    /// Hands `volumes` those that are ready, and says whether all are. Without a `history`, as for a pod that
    /// ends, it starts no set-up. It never waits.
    pub(crate) fn sync(&mut self, pod: &Pod, history: Option<History>, volumes: &mut PodVolumes) -> bool {
        let (mounted, mut all_ready) = (skiff_volumes::mounted_volumes(pod), true);
        // `volumes` reports it.
        if skiff_volumes::check_limits(pod).is_err() {
            return mounted.is_empty();
        }
        for volume in declared(pod).filter(|volume| mounted.contains(volume.name.as_str())) {
            let Some(key) = key(pod, volume) else { continue };
            if let Some(history) = history.filter(|_| !self.states.contains_key(&key)) {
                let Some(source) = source(pod, volume) else { continue };
                let operation = Operation {
                    context: self.context.clone(),
                    pod: self.handle.pod(),
                    mounter: self.mounter.clone(),
                    name: volume.name.clone(),
                    source,
                    history,
                    _running: self.operations.subscribe(),
                };
                self.states
                    .insert(key.clone(), State::Pending(Job::spawn(&self.handle.notify, operation.run())));
            }
            let ready = self.states.get_mut(&key).and_then(State::poll);
            all_ready &= ready.is_some();
            if let Some(mount) = ready.and_then(|ready| ready.csi.as_ref()) {
                mount.sync(pod);
            }
            let usable = ready.filter(|ready| !ready.is_block).map(|ready| Volume::Path {
                path: ready.path.clone(),
                read_only: ready.read_only || is_read_only(volume),
                managed: ready.relabel,
            });
            volumes.set_external(&volume.name, usable);
        }
        all_ready
    }

    /// The device of a volume in volumeMode Block, and whether it is read-only.
    pub(crate) fn device(&self, pod: &Pod, name: &str) -> Option<(&Path, bool)> {
        let volume = declared(pod).find(|volume| volume.name == name)?;
        let ready = self.states.get(&key(pod, volume)?)?.ready().filter(|ready| ready.is_block)?;
        Some((&ready.path, ready.read_only || is_read_only(volume)))
    }

    /// The groups that the PersistentVolumes add to the containers' supplemental groups.
    pub(crate) fn groups(&self) -> impl Iterator<Item = i64> {
        self.states.values().filter_map(|state| state.ready()?.gid)
    }

    /// Starts to unmount, once no container runs, and says how far that is. It wakes the worker when it is done.
    pub(crate) fn tear_down(&mut self) -> Progress {
        self.states.clear();
        let start = || {
            let (operations, mounter) = (self.operations.clone(), self.mounter.clone());
            TearDown::start(&self.context, &self.handle, async move {
                operations.closed().await;
                mounter.idle().await;
            })
        };
        self.tear_down.get_or_insert_with(start).progress()
    }
}

impl State {
    fn poll(&mut self) -> Option<&Ready> {
        if let State::Pending(job) = self {
            *self = State::Ready(job.take()?);
        }
        self.ready()
    }

    fn ready(&self) -> Option<&Ready> {
        match self {
            State::Pending(_) => None,
            State::Ready(ready) => Some(ready),
        }
    }
}

fn declared(pod: &Pod) -> impl Iterator<Item = &core::Volume> {
    pod::spec(pod).volumes.iter().flatten()
}

fn is_read_only(volume: &core::Volume) -> bool {
    volume.persistent_volume_claim.as_ref().is_some_and(|source| source.read_only == Some(true))
}

/// `None` for a volume that is left to [`PodVolumes`], which also refuses a static pod's bad names.
fn key(pod: &Pod, volume: &core::Volume) -> Option<Key> {
    let inline = || (volume.csi.is_some() || volume.nfs.is_some()).then(|| Key::Inline(volume.name.clone()));
    storage::claim_name(pod, volume).map(Key::Claim).or_else(inline).filter(|_| is_dns_label(&volume.name))
}

/// The volumes of a pod that name a claim.
fn users_of<'a>(pod: &'a Pod, claim: &'a str) -> impl Iterator<Item = &'a core::Volume> {
    declared(pod).filter(move |volume| storage::claim_name(pod, volume).as_deref() == Some(claim))
}

fn source(pod: &Pod, volume: &core::Volume) -> Option<Source> {
    let Some(name) = storage::claim_name(pod, volume) else {
        return volume.csi.clone().map(Source::Csi).or_else(|| volume.nfs.clone().map(Source::Nfs));
    };
    let is_ephemeral = users_of(pod, &name).any(|volume| volume.ephemeral.is_some());
    let read_only = users_of(pod, &name).all(is_read_only);
    Some(Source::Claim { name, is_ephemeral, read_only })
}
