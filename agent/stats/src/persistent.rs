//! What persistent and CSI volumes use: their filesystem's own figures, never a walk of their files.
//!
//! Upstream: `pkg/volume/metrics_statfs.go` and `pkg/kubelet/server/stats/volume_stat_calculator.go`.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use skiff_kube::Object;
use skiff_kube::core::Pod;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::filesystem::FsInfo;
use crate::{FsStats, NodeStats, PodStats, Summary, VolumeStats};

/// A filesystem that has not answered within this time is reported with its last figures.
const STATFS_TIMEOUT: Duration = Duration::from_secs(1);

/// Names a PersistentVolumeClaim.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[non_exhaustive]
pub struct PvcReference {
    /// Its name.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
}

/// What a pod's volume uses, with its claim.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PodVolumeStats {
    /// Its name and figures.
    #[serde(flatten)]
    pub volume: VolumeStats,
    /// Its claim, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pvc_ref: Option<PvcReference>,
    #[serde(skip)]
    pod_uid: String,
}

/// Where a volume's figures come from.
pub struct Meter(Source);

enum Source {
    Filesystem(Arc<Statfs>),
    Reported(Box<dyn Fn() -> Option<FsStats> + Send + Sync>),
}

impl Meter {
    /// The filesystem that is mounted at `path`.
    pub fn filesystem(path: PathBuf) -> Meter {
        Meter(Source::Filesystem(Arc::new(Statfs { path, state: watch::Sender::default() })))
    }

    /// Figures that something else keeps current. `read` must not block.
    pub fn reported(read: impl Fn() -> Option<FsStats> + Send + Sync + 'static) -> Meter {
        Meter(Source::Reported(Box::new(read)))
    }
}

struct Statfs {
    path: PathBuf,
    state: watch::Sender<Measurement>,
}

#[derive(Default)]
struct Measurement {
    last: Option<FsStats>,
    /// When the call that is under way is no longer waited for.
    deadline: Option<Instant>,
}

impl Statfs {
    /// One call at a time, on a thread of its own: it never returns while an NFS server is away.
    fn start(self: &Arc<Self>) {
        let is_idle = self.state.send_if_modified(|state| {
            let is_idle = state.deadline.is_none();
            state.deadline.get_or_insert(Instant::now() + STATFS_TIMEOUT);
            is_idle
        });
        let this = self.clone();
        let measure = move || {
            let last = FsInfo::of(&this.path).ok().map(|fs| fs.total());
            this.state.send_replace(Measurement { last, deadline: None });
        };
        if is_idle && std::thread::Builder::new().name("statfs".to_owned()).spawn(measure).is_err() {
            self.state.send_modify(|state| state.deadline = None);
        }
    }

    async fn result(&self) -> Option<FsStats> {
        let deadline = self.state.borrow().deadline;
        if let Some(deadline) = deadline {
            let _ =
                timeout_at(deadline, self.state.subscribe().wait_for(|state| state.deadline.is_none())).await;
        }
        self.state.borrow().last.clone()
    }
}

struct Entry {
    pod_uid: String,
    name: String,
    claim: Option<PvcReference>,
    meter: Meter,
}

/// A volume is reported until this is dropped.
pub struct Tracked {
    _entry: Arc<Entry>,
}

/// The persistent and CSI volumes that are mounted on the node.
#[derive(Default)]
pub struct PersistentVolumes {
    entries: Mutex<Vec<Weak<Entry>>>,
}

impl PersistentVolumes {
    /// Reports the volume `name` of a pod.
    pub fn track(&self, pod: &Pod, name: &str, claim: Option<&str>, meter: Meter) -> Tracked {
        let claim =
            claim.map(|name| PvcReference { name: name.to_owned(), namespace: pod.namespace().to_owned() });
        let entry = Arc::new(Entry { pod_uid: pod.uid().to_owned(), name: name.to_owned(), claim, meter });
        let mut entries = self.entries.lock();
        entries.retain(|entry| entry.strong_count() > 0);
        entries.push(Arc::downgrade(&entry));
        Tracked { _entry: entry }
    }

    /// The figures of all that have any. It takes a second at most.
    pub async fn stats(&self) -> Vec<PodVolumeStats> {
        let entries: Vec<_> = self.entries.lock().iter().filter_map(Weak::upgrade).collect();
        for entry in &entries {
            if let Source::Filesystem(statfs) = &entry.meter.0 {
                statfs.start();
            }
        }
        let mut all = Vec::new();
        for entry in entries {
            let fs = match &entry.meter.0 {
                Source::Filesystem(statfs) => statfs.result().await,
                Source::Reported(read) => read(),
            };
            all.extend(fs.map(|fs| PodVolumeStats {
                volume: VolumeStats { fs, name: entry.name.clone() },
                pvc_ref: entry.claim.clone(),
                pod_uid: entry.pod_uid.clone(),
            }));
        }
        all
    }
}

/// A [`Summary`] with the persistent volumes of its pods: the answer of `/stats/summary`.
#[derive(Debug, Serialize)]
pub struct SummaryWithVolumes {
    node: NodeStats,
    pods: Vec<PodWithVolumes>,
}

#[derive(Debug, Serialize)]
struct PodWithVolumes {
    /// Its volumes have moved to `volume`.
    #[serde(flatten)]
    stats: PodStats,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    volume: Vec<PodVolumeStats>,
}

impl Summary {
    /// Adds each of `persistent` to its pod.
    pub fn with_volumes(self, mut persistent: Vec<PodVolumeStats>) -> SummaryWithVolumes {
        let pods = self.pods.into_iter().map(|mut stats| {
            let uid = &stats.pod_ref.uid;
            let own = stats.volume.drain(..).map(|volume| PodVolumeStats {
                volume,
                pvc_ref: None,
                pod_uid: uid.clone(),
            });
            let volume = own.chain(persistent.extract_if(.., |volume| volume.pod_uid == *uid)).collect();
            PodWithVolumes { stats, volume }
        });
        SummaryWithVolumes { node: self.node, pods: pods.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_filesystem_that_hangs_keeps_its_last_figures_and_holds_up_no_other() {
        let (volumes, pod) = (PersistentVolumes::default(), Pod::default());
        let last = FsInfo::of("/".as_ref()).unwrap().stats(Some(7), None);
        let hanging = Measurement { last: Some(last.clone()), deadline: Some(Instant::now()) };
        let hanging = Arc::new(Statfs { path: "/".into(), state: watch::Sender::new(hanging) });
        let _first = volumes.track(&pod, "hangs", None, Meter(Source::Filesystem(hanging)));
        let second =
            volumes.track(&pod, "reported", Some("claim"), Meter::reported(move || Some(last.clone())));
        let used = async || {
            Vec::from_iter(volumes.stats().await.into_iter().map(|stats| stats.volume.fs.used_bytes))
        };
        assert_eq!(used().await, [Some(7), Some(7)]);
        drop(second);
        assert_eq!(used().await, [Some(7)]);
    }
}
