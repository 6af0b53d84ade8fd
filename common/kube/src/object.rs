//! The kinds that clients work with. Upstream: `runtime.Object` and `metav1.Object`.

use std::fmt;

use k8s_openapi::api::{
    admissionregistration, apps, authentication, authorization, autoscaling, batch, certificates,
    coordination, discovery, networking, node, policy, rbac, resource, storage,
};
use k8s_openapi::{Metadata, Resource};

use crate::core::{self, ObjectReference};
use crate::meta::ObjectMeta;

/// Implements `Metadata` for a struct with a field `metadata`.
#[macro_export]
macro_rules! impl_metadata {
    ($kind:ty) => {
        impl $crate::Metadata for $kind {
            type Ty = $crate::meta::ObjectMeta;

            fn metadata(&self) -> &$crate::meta::ObjectMeta {
                &self.metadata
            }

            fn metadata_mut(&mut self) -> &mut $crate::meta::ObjectMeta {
                &mut self.metadata
            }
        }
    };
}

/// An object of a known kind.
///
/// Decoding and encoding are not generic, so that the code for a kind, which is large, is compiled once.
pub trait Object: Resource + Metadata<Ty = ObjectMeta> + Clone + Send + Sync + 'static {
    /// Reads its JSON.
    fn decode(json: &[u8]) -> Result<Self, serde_json::Error>;

    /// Its JSON.
    fn encode(&self) -> Vec<u8>;

    /// Its metadata.
    fn meta(&self) -> &ObjectMeta {
        self.metadata()
    }

    /// Its name.
    fn name(&self) -> &str {
        self.meta().name.as_deref().unwrap_or_default()
    }

    /// Its namespace; empty for a cluster-scoped kind.
    fn namespace(&self) -> &str {
        self.meta().namespace.as_deref().unwrap_or_default()
    }

    /// Its UID.
    fn uid(&self) -> &str {
        self.meta().uid.as_deref().unwrap_or_default()
    }

    /// One of its annotations.
    fn annotation(&self, key: &str) -> Option<&str> {
        self.meta().annotations.as_ref()?.get(key).map(String::as_str)
    }

    /// One of its labels.
    fn label(&self, key: &str) -> Option<&str> {
        self.meta().labels.as_ref()?.get(key).map(String::as_str)
    }

    /// Whether it has a deletionTimestamp.
    fn is_deleting(&self) -> bool {
        self.meta().deletion_timestamp.is_some()
    }

    /// Whether it has this finalizer.
    fn has_finalizer(&self, name: &str) -> bool {
        self.meta().finalizers.iter().flatten().any(|finalizer| finalizer == name)
    }

    /// Its namespace and name.
    fn key(&self) -> ObjectKey {
        ObjectKey::new(self.namespace(), self.name())
    }

    /// A reference to it, as events have one.
    fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some(Self::API_VERSION.to_owned()),
            kind: Some(Self::KIND.to_owned()),
            name: self.meta().name.clone(),
            namespace: self.meta().namespace.clone(),
            uid: self.meta().uid.clone(),
            ..ObjectReference::default()
        }
    }

    /// The same, with its resourceVersion.
    fn versioned_reference(&self) -> ObjectReference {
        ObjectReference { resource_version: self.meta().resource_version.clone(), ..self.reference() }
    }
}

/// A kind with a status subresource.
pub trait HasStatus: Object {
    /// Its status.
    type Status: Clone + PartialEq + Send + Sync;

    /// Its status, where it has one.
    fn status(&self) -> Option<&Self::Status>;

    /// Replaces its status.
    fn set_status(&mut self, status: Self::Status);
}

/// Which object of a kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey {
    /// Empty for a cluster-scoped kind.
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl ObjectKey {
    /// The key of a namespace and a name.
    pub fn new(namespace: &str, name: &str) -> ObjectKey {
        ObjectKey { namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace.is_empty() {
            true => f.write_str(&self.name),
            false => write!(f, "{}/{}", self.namespace, self.name),
        }
    }
}

macro_rules! objects {
    ($($kind:ty),* $(,)?) => {$(
        impl Object for $kind {
            #[inline(never)]
            fn decode(json: &[u8]) -> Result<Self, serde_json::Error> {
                crate::decode(json)
            }

            #[inline(never)]
            fn encode(&self) -> Vec<u8> {
                // All keys are strings and a vector takes every write, so nothing can fail.
                serde_json::to_vec(self).unwrap_or_default()
            }
        }
    )*};
}

macro_rules! objects_with_status {
    ($($kind:ty => $status:ty),* $(,)?) => {$(
        objects![$kind];

        impl HasStatus for $kind {
            type Status = $status;

            fn status(&self) -> Option<&$status> {
                self.status.as_ref()
            }

            fn set_status(&mut self, status: $status) {
                self.status = Some(status);
            }
        }
    )*};
}

objects_with_status![
    admissionregistration::v1::ValidatingAdmissionPolicy => admissionregistration::v1::ValidatingAdmissionPolicyStatus,
    apps::v1::DaemonSet => apps::v1::DaemonSetStatus,
    apps::v1::Deployment => apps::v1::DeploymentStatus,
    apps::v1::ReplicaSet => apps::v1::ReplicaSetStatus,
    apps::v1::StatefulSet => apps::v1::StatefulSetStatus,
    autoscaling::v2::HorizontalPodAutoscaler => autoscaling::v2::HorizontalPodAutoscalerStatus,
    batch::v1::CronJob => batch::v1::CronJobStatus,
    batch::v1::Job => batch::v1::JobStatus,
    certificates::v1::CertificateSigningRequest => certificates::v1::CertificateSigningRequestStatus,
    core::Node => core::NodeStatus,
    core::PersistentVolume => core::PersistentVolumeStatus,
    core::PersistentVolumeClaim => core::PersistentVolumeClaimStatus,
    core::Pod => core::PodStatus,
    core::ReplicationController => core::ReplicationControllerStatus,
    core::ResourceQuota => core::ResourceQuotaStatus,
    core::Service => core::ServiceStatus,
    policy::v1::PodDisruptionBudget => policy::v1::PodDisruptionBudgetStatus,
    storage::v1::VolumeAttachment => storage::v1::VolumeAttachmentStatus,
];

objects![
    apps::v1::ControllerRevision,
    authentication::v1::TokenRequest,
    authentication::v1::TokenReview,
    authorization::v1::SubjectAccessReview,
    autoscaling::v1::Scale,
    coordination::v1::Lease,
    core::Binding,
    core::ConfigMap,
    core::Endpoints,
    core::Event,
    core::Namespace,
    core::Secret,
    core::ServiceAccount,
    discovery::v1::EndpointSlice,
    networking::v1::NetworkPolicy,
    networking::v1::ServiceCIDR,
    node::v1::RuntimeClass,
    rbac::v1::ClusterRole,
    rbac::v1::ClusterRoleBinding,
    resource::v1::DeviceClass,
    resource::v1::ResourceClaim,
    resource::v1::ResourceClaimTemplate,
    resource::v1::ResourceSlice,
    storage::v1::CSIDriver,
    storage::v1::CSINode,
    storage::v1::CSIStorageCapacity,
    storage::v1::StorageClass,
    storage::v1::VolumeAttributesClass,
];
