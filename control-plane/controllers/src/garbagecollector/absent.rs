//! Remembers the owners that were deleted. That saves a read for each dependent, and is the only way to know once
//! the owner's CRD is gone too.
//!
//! Upstream: the `absentOwnerCache` of `pkg/controller/garbagecollector`.

use std::collections::{HashMap, VecDeque};

use skiff_kube::meta::OwnerReference;
use skiff_kubeapis::ownership::Uid;

use super::Node;

const MAX_OWNERS: usize = 5000;

/// How an owner is known to be absent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Absence {
    /// The watch reported its deletion.
    Deleted,
    /// A relist of its resource lacked it, as it would one that cannot be decoded.
    Unlisted,
}

#[derive(Default)]
pub(super) struct AbsentOwners {
    owners: HashMap<Uid, (Node, Absence)>,
    by_age: VecDeque<Uid>,
}

impl AbsentOwners {
    pub(super) fn insert(&mut self, uid: Uid, owner: Node, absence: Absence) {
        if self.owners.insert(uid.clone(), (owner, absence)).is_none() {
            self.by_age.push_back(uid);
        }
        if self.by_age.len() > MAX_OWNERS
            && let Some(oldest) = self.by_age.pop_front()
        {
            self.owners.remove(&oldest);
        }
    }

    pub(super) fn get(&self, reference: &OwnerReference, dependent: &Node) -> Option<Absence> {
        let (owner, absence) = self.owners.get(reference.uid.as_str())?;
        let (group, _) = reference.api_version.split_once('/').unwrap_or_default();
        let is_named = owner.resource.group == group
            && owner.resource.kind == reference.kind
            && *owner.name == *reference.name;
        (is_named && owner.can_own(dependent)).then_some(*absence)
    }
}
