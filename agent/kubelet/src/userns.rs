//! The ranges of host ids that pods with `hostUsers: false` are mapped to. Upstream: `pkg/kubelet/userns`.

use std::collections::BTreeMap;
use std::{fs, io};

use parking_lot::Mutex;
use serde::Deserialize;
use skiff_cri::pb;

use crate::{Config, files};

/// The ids of one pod. The first range of this length stays the host's.
const LENGTH: u32 = 1 << 16;
/// In a pod's directory: the first host id of its range.
const FILE: &str = "userns";

/// That file as upstream's kubelet writes it. It is left as it is, for the way back to K3s.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct UpstreamFile {
    uid_mappings: [UpstreamMapping; 1],
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct UpstreamMapping {
    host_id: u32,
}

fn first_id(text: &str) -> Option<u32> {
    let upstream = || Some(serde_json::from_str::<UpstreamFile>(text).ok()?.uid_mappings[0].host_id);
    text.parse::<u32>()
        .ok()
        .or_else(upstream)
        .filter(|first| *first >= LENGTH && first.is_multiple_of(LENGTH))
}

/// The ranges that are given out.
pub(crate) struct UserNamespaces {
    /// The UID of the pod, by the first host id.
    used: Mutex<BTreeMap<u32, String>>,
}

impl UserNamespaces {
    /// Reads what the pods on disk have. It blocks.
    pub(crate) fn load(config: &Config) -> UserNamespaces {
        let pods = fs::read_dir(config.root_dir.join("pods")).into_iter().flatten().flatten();
        let used = pods.filter_map(|pod| {
            let first = first_id(&fs::read_to_string(pod.path().join(FILE)).ok()?)?;
            Some((first, pod.file_name().into_string().ok()?))
        });
        UserNamespaces { used: Mutex::new(used.collect()) }
    }

    /// The mapping of a pod, the same for as long as its directory exists. It blocks.
    pub(crate) fn allocate(&self, config: &Config, uid: &str) -> io::Result<pb::IdMapping> {
        let mapping = |host_id| pb::IdMapping { host_id, container_id: 0, length: LENGTH };
        let mut used = self.used.lock();
        if let Some((first, _)) = used.iter().find(|(_, owner)| *owner == uid) {
            return Ok(mapping(*first));
        }
        let free = (1..u32::MAX / LENGTH).map(|index| index * LENGTH).find(|first| !used.contains_key(first));
        let first = free.ok_or_else(|| io::Error::other("no range of ids is free"))?;
        used.insert(first, uid.to_owned());
        drop(used);
        let written = files::replace(&config.pod_dir(uid).join(FILE), first.to_string().as_bytes());
        written.map(|()| mapping(first)).inspect_err(|_| self.release(uid))
    }

    pub(crate) fn release(&self, uid: &str) {
        self.used.lock().retain(|_, owner| owner != uid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_one_pods_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new("n".to_owned(), Vec::new());
        config.root_dir = dir.path().to_owned();
        for uid in ["a", "b", "c"] {
            fs::create_dir_all(config.pod_dir(uid)).unwrap();
        }
        let first = |ranges: &UserNamespaces, uid| ranges.allocate(&config, uid).unwrap().host_id;
        assert_eq!(first(&UserNamespaces::load(&config), "a"), LENGTH);
        let restarted = UserNamespaces::load(&config);
        assert_eq!((first(&restarted, "b"), first(&restarted, "a")), (2 * LENGTH, LENGTH));
        restarted.release("a");
        assert_eq!(first(&restarted, "c"), LENGTH);

        let upstream = r#"{"uidMappings":[{"hostId":458752,"containerId":0,"length":65536}]}"#;
        fs::write(config.pod_dir("a").join(FILE), upstream).unwrap();
        assert_eq!(first(&UserNamespaces::load(&config), "a"), 7 * LENGTH);
    }
}
