//! What cAdvisor reports beyond the Summary API: the counters of each cgroup, packets, and the pods' sandboxes.
//!
//! Upstream: cAdvisor's `container/libcontainer` and `container/containerd`.

use std::collections::HashMap;
use std::fs;
use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use serde::Deserialize;
use skiff_cgroups::{Cgroups, Stats};
use skiff_cri::{Cri, labels, pb};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::runtime::{PARALLEL_CALLS, TIMEOUT, call};
use crate::{Error, Summary};

/// The details of what a [`Summary`] lists.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Details {
    /// Of the root cgroup.
    pub node: Stats,
    /// Of the host's interfaces, by name.
    pub packets: HashMap<String, Packets>,
    /// By the UID of a pod or the id of a container.
    pub by_id: HashMap<String, Stats>,
    /// By the UID of a pod.
    pub sandboxes: HashMap<String, Sandbox>,
    /// The paths of block devices, by `MAJOR:MINOR`.
    pub devices: HashMap<String, String>,
}

/// The sandbox of a pod, which owns its network.
#[derive(Debug)]
#[non_exhaustive]
pub struct Sandbox {
    /// The runtime's id.
    pub id: String,
    /// The path of its cgroup.
    pub cgroup: String,
    /// Its image; empty if the runtime does not name it.
    pub image: String,
    /// Of its interfaces, by name.
    pub packets: HashMap<String, Packets>,
}

/// The packets of an interface.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Packets {
    /// Received.
    pub rx: u64,
    /// Dropped in receiving.
    pub rx_dropped: u64,
    /// Sent.
    pub tx: u64,
    /// Dropped in sending.
    pub tx_dropped: u64,
}

/// Reads [`Details`].
#[derive(Default)]
pub(crate) struct Reader {
    /// The images of the ready sandboxes, by id.
    images: Mutex<HashMap<String, String>>,
}

impl Reader {
    pub(crate) async fn read(
        &self,
        cri: &Cri,
        cgroups: Arc<Cgroups>,
        summary: Arc<Summary>,
    ) -> Result<Details, Error> {
        let mut ready = call(cri.sandboxes(None)).await?;
        ready.retain(|sandbox| sandbox.state() == pb::PodSandboxState::SandboxReady);
        ready.sort_by_key(|sandbox| sandbox.created_at);
        self.images.lock().retain(|id, _| ready.iter().any(|sandbox| sandbox.id == *id));
        let mut details = spawn_blocking(move || read_files(&cgroups, &summary, &ready)).await?;
        let (slots, mut calls) = (Semaphore::new(PARALLEL_CALLS), Vec::new());
        for sandbox in details.sandboxes.values_mut() {
            match self.images.lock().get(&sandbox.id) {
                Some(image) => sandbox.image.clone_from(image),
                None => calls.push(self.fetch_image(cri, &slots, sandbox)),
            }
        }
        // The next scrape asks for the rest.
        let _ = timeout(TIMEOUT, join_all(calls)).await;
        Ok(details)
    }

    async fn fetch_image(&self, cri: &Cri, slots: &Semaphore, sandbox: &mut Sandbox) {
        #[derive(Deserialize)]
        struct Info {
            image: String,
        }
        let _slot = slots.acquire().await;
        let Ok(info) = cri.sandbox_info(&sandbox.id).await else { return };
        let info = info.and_then(|json| skiff_kube::decode::<Info>(json.as_bytes()).ok());
        sandbox.image = info.map(|info| info.image).unwrap_or_default();
        self.images.lock().insert(sandbox.id.clone(), sandbox.image.clone());
    }
}

/// Blocks. `sandboxes` are in the order of their creation.
fn read_files(cgroups: &Cgroups, summary: &Summary, sandboxes: &[pb::PodSandbox]) -> Details {
    let interfaces = |path: &str| packets(&fs::read_to_string(path).unwrap_or_default());
    let mut details =
        Details { node: cgroups.stats("/"), packets: interfaces("/proc/net/dev"), ..Details::default() };
    for pod in &summary.pods {
        let uid = &pod.pod_ref.uid;
        details.by_id.insert(uid.clone(), cgroups.stats(&pod.cgroup));
        for container in &pod.containers {
            let path = cgroups.container_path(&pod.cgroup, &container.id);
            details.by_id.extend(path.map(|path| (container.id.clone(), cgroups.stats(&path))));
        }
        if let Some(sandbox) =
            sandboxes.iter().rfind(|sandbox| sandbox.labels.get(labels::POD_UID) == Some(uid))
            && let Some(cgroup) = cgroups.container_path(&pod.cgroup, &sandbox.id)
        {
            let process = cgroups.any_process(&cgroup);
            let packets = process.map(|pid| interfaces(&format!("/proc/{pid}/net/dev"))).unwrap_or_default();
            let sandbox = Sandbox { id: sandbox.id.clone(), cgroup, image: String::new(), packets };
            details.sandboxes.insert(uid.clone(), sandbox);
        }
    }
    let partitions = fs::read_to_string("/proc/partitions").unwrap_or_default();
    details.devices = partitions.lines().skip(1).filter_map(device).collect();
    details
}

fn device(line: &str) -> Option<(String, String)> {
    let mut words = line.split_whitespace();
    let (major, minor, name) = (words.next()?, words.next()?, words.nth(1)?);
    Some((format!("{major}:{minor}"), format!("/dev/{name}")))
}

fn packets(table: &str) -> HashMap<String, Packets> {
    let interface = |line: &str| {
        let (name, figures) = line.trim_start().rsplit_once(':')?;
        let at = |column: usize| figures.split_whitespace().nth(column)?.parse::<u64>().ok();
        Some((name.to_owned(), Packets { rx: at(1)?, rx_dropped: at(3)?, tx: at(9)?, tx_dropped: at(11)? }))
    };
    table.lines().filter_map(interface).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_and_devices_are_read_by_column() {
        let table = " face |bytes packets\n  eth0:1000 2 3 4 5 6 7 8 9000 10 11 12 13 14 15 16\n";
        let expected = Packets { rx: 2, rx_dropped: 4, tx: 10, tx_dropped: 12 };
        assert_eq!(packets(table), HashMap::from([("eth0".to_owned(), expected)]));
        assert_eq!(device(" 254   16  1024 vdb"), Some(("254:16".to_owned(), "/dev/vdb".to_owned())));
    }
}
