//! A Cluster's spec under its policy, with the values that its status pins.

use skiff_kube::meta::{ObjectMeta, OwnerReference};
use skiff_kube::{Object, ObjectKey};

use crate::api::{Cluster, ClusterSpec, ClusterStatus, Level, Mode, PersistenceType, PolicySpec};
use crate::names::{self, Component};

/// What one reconcile builds.
pub(super) struct Plan<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) spec: ClusterSpec,
    pub(super) status: ClusterStatus,
    pub(super) level: Level,
}

impl<'a> Plan<'a> {
    /// As in k3k, what a policy sets replaces what the cluster asks for.
    pub(super) fn new(
        cluster: &'a Cluster,
        mut spec: ClusterSpec,
        policy: Option<PolicySpec>,
        status: ClusterStatus,
    ) -> Plan<'a> {
        let level =
            policy.as_ref().and_then(|policy| policy.pod_security_admission_level).unwrap_or_default();
        if let Some(policy) = policy {
            if !policy.default_node_selector.is_empty() {
                spec.node_selector = policy.default_node_selector;
            }
            if !policy.default_priority_class.is_empty() {
                spec.priority_class = policy.default_priority_class;
            }
            spec.server_affinity = policy.default_server_affinity.or(spec.server_affinity);
            spec.agent_affinity = policy.default_agent_affinity.or(spec.agent_affinity);
            spec.runtime_class_name = policy.runtime_class_name.or(spec.runtime_class_name);
            spec.security_context = policy.security_context.or(spec.security_context);
            spec.host_users = policy.host_users.or(spec.host_users);
            spec.sync = policy.sync;
        }
        Plan { cluster, spec, status, level }
    }

    pub(super) fn name(&self) -> &str {
        self.cluster.name()
    }

    pub(super) fn namespace(&self) -> &str {
        self.cluster.namespace()
    }

    pub(super) fn is_shared(&self) -> bool {
        self.spec.mode == Mode::Shared
    }

    pub(super) fn is_ephemeral(&self) -> bool {
        self.spec.persistence.kind == PersistenceType::Ephemeral
    }

    pub(super) fn name_of(&self, part: &str) -> String {
        names::of(self.name(), part)
    }

    pub(super) fn key_of(&self, part: &str) -> ObjectKey {
        ObjectKey::new(self.namespace(), &self.name_of(part))
    }

    pub(super) fn metadata(&self, component: Component, part: &str) -> ObjectMeta {
        metadata(self.cluster, component, part)
    }

    pub(super) fn token_secret(&self) -> String {
        let named = self.spec.token_secret_ref.as_ref().and_then(|secret| secret.name.clone());
        named.filter(|name| !name.is_empty()).unwrap_or_else(|| self.name_of("token"))
    }
}

/// An ownerReference that blocks no deletion, and so needs no right to the owner's finalizers.
pub(super) fn owner<K: Object>(owner: &K) -> OwnerReference {
    OwnerReference { block_owner_deletion: None, ..skiff_kube::ownership::controller_ref(owner) }
}

/// The metadata of `k3k-NAME-PART`, which the garbage collector deletes with the cluster.
pub(super) fn metadata(cluster: &Cluster, component: Component, part: &str) -> ObjectMeta {
    ObjectMeta {
        name: Some(names::of(cluster.name(), part)),
        namespace: Some(cluster.namespace().to_owned()),
        labels: Some(component.labels(cluster.name())),
        owner_references: Some(vec![owner(cluster)]),
        ..ObjectMeta::default()
    }
}
