//! Looks up what the usage of a namespace's ResourceClaims depends on.

use serde_json::Value;
use skiff_kube::{Lister, ObjectKey};
use skiff_kubeapis::quota::ClaimLookups;

pub(super) struct Lookups<'a> {
    pub(super) namespace: &'a str,
    pub(super) classes: &'a Lister<Value>,
    pub(super) pods: &'a Lister<Value>,
    pub(super) claims: &'a Lister<Value>,
}

impl ClaimLookups for Lookups<'_> {
    fn class(&self, name: &str) -> Option<Value> {
        self.classes.get(&ObjectKey::new("", name))?.project().ok()
    }

    fn pod(&self, name: &str) -> Option<Value> {
        self.pods.get(&ObjectKey::new(self.namespace, name))?.project().ok()
    }

    fn claims_of(&self, uid: &str) -> Vec<Value> {
        let all = self.claims.controlled_by(uid);
        let own = all.iter().filter(|claim| claim.namespace() == self.namespace);
        own.filter_map(|claim| claim.project().ok()).collect()
    }
}
