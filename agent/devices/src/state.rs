//! The plugins and drivers of the node, and what each pod holds. Upstream: `podDevices` and `claimInfoCache`.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::dra::Driver;
use crate::plugins::Resource;
use crate::{RunOptions, pb};

#[derive(Default)]
pub(crate) struct State {
    pub(crate) resources: BTreeMap<String, Resource>,
    /// By the serial number of their registration. During a rolling update two have the same name.
    pub(crate) drivers: BTreeMap<u64, Driver>,
    /// When a driver last stopped, until its ResourceSlices are due for deletion.
    pub(crate) departures: BTreeMap<String, Instant>,
    /// By UID.
    pub(crate) pods: BTreeMap<String, PodRecord>,
    serial: u64,
    claim_locks: HashMap<String, Weak<tokio::sync::Mutex<()>>>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct PodRecord {
    pub(crate) allocations: Vec<Allocation>,
    /// By the name of the ResourceClaim.
    pub(crate) claims: BTreeMap<String, ClaimRecord>,
}

/// The devices of one plugin in one container.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Allocation {
    pub(crate) container: String,
    pub(crate) resource: String,
    pub(crate) ids: Vec<String>,
    /// Its container ends before the pod's next one starts.
    pub(crate) is_reusable: bool,
    pub(crate) needs_pre_start: bool,
    /// `None` until Allocate has succeeded during this boot.
    pub(crate) options: Option<RunOptions>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ClaimRecord {
    pub(crate) claim: pb::dra::Claim,
    /// The devices of each driver; `None` until it has prepared them during this boot.
    pub(crate) drivers: BTreeMap<String, Option<Vec<pb::dra::Device>>>,
}

impl State {
    pub(crate) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    pub(crate) fn allocations(&self, pod_uid: &str, container: &str) -> Vec<&Allocation> {
        let all = self.pods.get(pod_uid).into_iter().flat_map(|pod| &pod.allocations);
        all.filter(|allocation| allocation.container == container).collect()
    }

    /// The lock that is held while a claim is prepared or unprepared.
    pub(crate) fn claim_lock(&mut self, uid: &str) -> Arc<tokio::sync::Mutex<()>> {
        self.claim_locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = self.claim_locks.get(uid).and_then(Weak::upgrade).unwrap_or_default();
        self.claim_locks.insert(uid.to_owned(), Arc::downgrade(&lock));
        lock
    }
}
