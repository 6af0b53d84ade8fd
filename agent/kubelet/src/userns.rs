//! The ranges of host ids that pods with `hostUsers: false` are mapped to. Upstream: `pkg/kubelet/userns`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::{fs, io};

use parking_lot::Mutex;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use skiff_cri::pb;

use crate::{Config, files};

/// The ids of one pod. The first range of this length stays the host's.
const LENGTH: u32 = 1 << 16;
/// In a pod's directory: the first host id of its range.
const FILE: &str = "userns";
/// The numbers of all ranges that a pod can have. The last would end with the id that means none.
const ALL: Range<u32> = 1..u32::MAX / LENGTH;
/// The user whose subordinate ids are the pods'.
const OWNER: &str = "kubelet";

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

/// The numbers of the ranges that the texts of `/etc/subuid` and `/etc/subgid` leave to pods. It is `None` unless
/// both have no entry for [`OWNER`], or the same single one, of whole ranges.
fn allowed(subuid: &str, subgid: &str) -> Option<Range<u32>> {
    fn entries(text: &str) -> Vec<&str> {
        text.lines().filter_map(|line| line.trim().strip_prefix(OWNER)?.strip_prefix(':')).collect()
    }
    let (first, count) = match (entries(subuid).as_slice(), entries(subgid).as_slice()) {
        ([], []) => return Some(ALL),
        ([users], [groups]) if users == groups => users.split_once(':')?,
        _ => return None,
    };
    let ranges = |ids: &str| Some(ids.parse::<u32>().ok().filter(|ids| ids.is_multiple_of(LENGTH))? / LENGTH);
    let (start, count) = (ranges(first)?, ranges(count)?);
    Some(start..(start + count).min(ALL.end)).filter(|numbers| numbers.start > 0 && !numbers.is_empty())
}

/// The ranges that are given out.
pub(crate) struct UserNamespaces {
    /// The numbers of those that new pods can get; never empty.
    allowed: Range<u32>,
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
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let allowed = allowed(&read("/etc/subuid"), &read("/etc/subgid")).unwrap_or_else(|| {
            tracing::warn!(
                user = OWNER,
                "ignoring subordinate ids; give the user the same one entry in /etc/subuid and /etc/subgid, in multiples of {LENGTH}"
            );
            ALL
        });
        UserNamespaces { allowed, used: Mutex::new(used.collect()) }
    }

    /// The mapping of a pod, the same for as long as its directory exists. It blocks.
    pub(crate) fn allocate(&self, config: &Config, uid: &str) -> io::Result<pb::IdMapping> {
        let mapping = |host_id| pb::IdMapping { host_id, container_id: 0, length: LENGTH };
        let mut used = self.used.lock();
        if let Some((first, _)) = used.iter().find(|(_, owner)| *owner == uid) {
            return Ok(mapping(*first));
        }
        // Scattered by the UID, so that a pod does not get the ids of one that has just ended, or of one on another
        // node, whose files it might reach.
        let (Range { start, end }, hash) = (self.allowed.clone(), Sha256::digest(uid));
        let from = start + u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]) % (end - start);
        let free = (from..end)
            .chain(start..from)
            .map(|number| number * LENGTH)
            .find(|first| !used.contains_key(first));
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
        let load = |allowed| UserNamespaces { allowed, ..UserNamespaces::load(&config) };
        assert_eq!(first(&load(1..2), "a"), LENGTH);
        let restarted = load(1..3);
        assert_eq!((first(&restarted, "b"), first(&restarted, "a")), (2 * LENGTH, LENGTH));
        assert!(restarted.allocate(&config, "c").is_err());
        restarted.release("a");
        assert_eq!(first(&restarted, "c"), LENGTH);

        let upstream = r#"{"uidMappings":[{"hostId":458752,"containerId":0,"length":65536}]}"#;
        fs::write(config.pod_dir("a").join(FILE), upstream).unwrap();
        assert_eq!(first(&UserNamespaces::load(&config), "a"), 7 * LENGTH);
    }

    #[test]
    fn the_first_pods_of_two_nodes_get_different_ids() {
        let [one, other] = ["a", "b"].map(|uid| {
            let dir = tempfile::tempdir().unwrap();
            let mut config = Config::new("n".to_owned(), Vec::new());
            config.root_dir = dir.path().to_owned();
            fs::create_dir_all(config.pod_dir(uid)).unwrap();
            let ranges = UserNamespaces { allowed: ALL, used: Mutex::default() };
            ranges.allocate(&config, uid).unwrap().host_id
        });
        assert_ne!(one, other);
    }

    #[test]
    fn the_subordinate_ids_of_the_user_kubelet_confine_the_ranges() {
        for (text, expected) in [
            ("alice:100000:65536\nkubelet2:65536:65536\n", Some(ALL)),
            ("alice:100000:65536\nkubelet:655360:131072\n", Some(10..12)),
            ("kubelet:65536:4294901760", Some(ALL)),
            ("kubelet:100000:65536", None),
            ("kubelet:0:131072", None),
            ("kubelet:65536:0", None),
        ] {
            assert_eq!(allowed(text, text), expected, "{text}");
        }
        assert_eq!(allowed("kubelet:65536:65536", "kubelet:131072:65536"), None);
    }
}
