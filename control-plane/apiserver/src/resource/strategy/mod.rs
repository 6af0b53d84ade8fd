//! How the verbs treat each built-in resource, and the conversions between versions. Defaults and validation are in
//! `skiff-strategy`.
//!
//! Upstream: the `registry.Store` of each resource in `pkg/registry`.

mod events;
mod flowcontrol;
mod hpa;
mod names;
mod typed;

use serde_json::Value;

pub(super) use self::flowcontrol::validate_mandatory;
pub use self::names::Names;
use self::typed::TYPED;
pub use self::typed::apply_defaults;
use crate::error::Cause;

/// The resource-specific parts of create, update and delete. Upstream: `RESTCreateStrategy`, `RESTUpdateStrategy`.
#[derive(Clone, Copy)]
pub struct Strategy {
    /// The format of object names.
    pub names: Names,
    /// `metadata.generation` is incremented on spec changes.
    pub counted: bool,
    /// Create keeps the status in the request.
    pub keeps_status: bool,
    /// Delete returns the object instead of a `Status`.
    pub returned: bool,
    /// The default propagation policy is Orphan.
    pub orphans: bool,
    /// Prepares a new object. Upstream: `PrepareForCreate`.
    pub created: fn(&mut Value),
    /// Prepares an update, given the new and the old object. Upstream: `PrepareForUpdate`.
    pub updated: fn(&mut Value, &Value),
    /// Prepares a status update.
    pub reported: fn(&mut Value, &Value),
    /// Validates an object; the old one is given for an update.
    pub validate: fn(&Value, Option<&Value>) -> Vec<Cause>,
    /// Set if the resource is stored as another kind or version.
    pub conversion: Option<Conversion>,
}

/// Converts between the served and the storage version. The caller sets `apiVersion` and `kind`.
#[derive(Clone, Copy)]
pub struct Conversion {
    /// To the storage version.
    pub to_stored: fn(&mut Value),
    /// To the served version.
    pub to_served: fn(&mut Value),
}

impl std::fmt::Debug for Strategy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Strategy").field("names", &self.names).finish_non_exhaustive()
    }
}

impl Strategy {
    /// The default strategy.
    pub const PLAIN: Strategy = Strategy {
        names: Names::Subdomain,
        counted: false,
        keeps_status: false,
        returned: false,
        orphans: false,
        created: |_| {},
        updated: |_, _| {},
        reported: |_, _| {},
        validate: |_, _| Vec::new(),
        conversion: None,
    };
    /// Tracks `metadata.generation`.
    pub const COUNTED: Strategy = Strategy { counted: true, ..Strategy::PLAIN };
    /// Delete returns the object.
    pub const RETURNED: Strategy = Strategy { returned: true, ..Strategy::PLAIN };
    /// Create keeps the status.
    pub const KEEPS_STATUS: Strategy = Strategy { keeps_status: true, ..Strategy::PLAIN };
}

/// For core Events, which are also served in `events.k8s.io`.
pub const EVENT: Strategy = TYPED;
/// For `events.k8s.io` Events, which are stored as core Events.
pub const REGARDING_EVENT: Strategy = Strategy { conversion: Some(events::EVENT), ..TYPED };
/// For HorizontalPodAutoscalers.
pub const SCALER: Strategy = TYPED;
/// For `autoscaling/v1` HorizontalPodAutoscalers.
pub const SCALER_V1: Strategy = Strategy {
    created: |new| hpa::v1::keep_status(new, &Value::Null),
    updated: hpa::v1::keep_status,
    reported: hpa::v1::keep_spec,
    validate: hpa::v1::validate,
    conversion: Some(hpa::v1::CONVERSION),
    ..Strategy::PLAIN
};
/// For Namespaces.
pub const NAMESPACE: Strategy = Strategy { names: Names::Label, returned: true, ..TYPED };
/// For Pods.
pub const POD: Strategy = Strategy { counted: true, returned: true, ..TYPED };
/// For Services.
pub const SERVICE: Strategy = Strategy { names: Names::Label, returned: true, ..TYPED };
/// For ConfigMaps.
pub const CONFIG_MAP: Strategy = TYPED;
/// For Secrets.
pub const SECRET: Strategy = TYPED;
/// For PersistentVolumes.
pub const VOLUME: Strategy = Strategy { returned: true, ..TYPED };
/// For PersistentVolumeClaims.
pub const CLAIM: Strategy = Strategy { returned: true, ..TYPED };
/// For Jobs.
pub const JOB: Strategy = Strategy { counted: true, orphans: true, ..TYPED };
/// For workloads that keep pods running.
pub const WORKLOAD: Strategy = Strategy { counted: true, ..TYPED };
/// For StatefulSets.
pub const STATEFUL_SET: Strategy = Strategy { counted: true, ..TYPED };
/// For CronJobs.
pub const CRON_JOB: Strategy = Strategy { counted: true, ..TYPED };
/// For ReplicationControllers.
pub const REPLICATION_CONTROLLER: Strategy = Strategy { counted: true, orphans: true, ..TYPED };
/// For ControllerRevisions.
pub const REVISION: Strategy = TYPED;
/// For PriorityClasses.
pub const PRIORITY_CLASS: Strategy = TYPED;
/// For StorageClasses.
pub const STORAGE_CLASS: Strategy = TYPED;
/// For IngressClasses.
pub const INGRESS_CLASS: Strategy = Strategy { counted: true, ..TYPED };
/// For RuntimeClasses.
pub const RUNTIME_CLASS: Strategy = TYPED;
/// For VolumeAttachments and ResourceClaims.
pub const SPEC_KEPT: Strategy = TYPED;
/// For EndpointSlices.
pub const SLICE: Strategy = Strategy { counted: true, ..TYPED };
/// For IPAddresses.
pub const ADDRESS: Strategy = Strategy { names: Names::Address, ..TYPED };
/// For CustomResourceDefinitions.
pub const DEFINITION: Strategy = Strategy { counted: true, ..TYPED };
/// For CertificateSigningRequests.
pub const SIGNING_REQUEST: Strategy = Strategy { names: Names::Path, ..TYPED };
/// For FlowSchemas.
pub const FLOW_SCHEMA: Strategy = Strategy { counted: true, ..TYPED };
/// For PriorityLevelConfigurations.
pub const PRIORITY_LEVEL: Strategy = Strategy { counted: true, ..TYPED };
/// For RBAC roles and bindings.
pub const RBAC: Strategy = Strategy { names: Names::Path, ..TYPED };
/// For APIServices.
pub const API_SERVICE: Strategy = Strategy { names: Names::Path, ..TYPED };
