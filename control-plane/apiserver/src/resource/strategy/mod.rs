//! REST strategies: resource-specific defaulting, preparation and validation. They are pure functions of the
//! object, and read neither storage nor a clock.
//!
//! Upstream: the `strategy.go` of each resource in `pkg/registry`.

#![allow(dead_code, unused_imports)] // TRANSITION

mod configmap_secret;
mod defaults;
mod events;
mod flowcontrol;
mod hpa;
mod immutable;
mod jobs;
mod pods;
mod prepare;
mod rbac;
mod resize;
mod services;
mod validate;
mod workloads;

use serde_json::Value;

pub use self::defaults::apply as apply_defaults;
pub(crate) use self::defaults::has_pods;
pub(crate) use self::pods::validate_ephemeral_containers;
pub(crate) use self::prepare::qos_class;
pub(crate) use self::resize::validate_resize;
pub use self::validate::Names;
pub(crate) use self::workloads::replicas;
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
pub const EVENT: Strategy = Strategy::PLAIN;
/// For `events.k8s.io` Events, which are stored as core Events.
pub const REGARDING_EVENT: Strategy = Strategy { conversion: Some(events::EVENT), ..Strategy::PLAIN };
/// For HorizontalPodAutoscalers.
pub const SCALER: Strategy = Strategy {
    created: hpa::set_defaults,
    updated: |new, _| hpa::set_defaults(new),
    validate: hpa::validate,
    ..Strategy::COUNTED
};
/// For `autoscaling/v1` HorizontalPodAutoscalers.
pub const SCALER_V1: Strategy = Strategy {
    created: |new| hpa::v1::keep_status(new, &Value::Null),
    updated: hpa::v1::keep_status,
    reported: hpa::v1::keep_spec,
    validate: hpa::v1::validate,
    conversion: Some(hpa::v1::CONVERSION),
    ..Strategy::COUNTED
};
/// For Namespaces.
pub const NAMESPACE: Strategy = Strategy {
    names: Names::Label,
    created: prepare::namespace,
    // `spec.finalizers` changes only through the `finalize` subresource.
    updated: |new, old| new["spec"] = old["spec"].clone(),
    returned: true,
    ..Strategy::PLAIN
};
/// For Pods.
pub const POD: Strategy = Strategy {
    counted: true,
    returned: true,
    created: prepare::pod,
    updated: prepare::pod_update,
    reported: prepare::pod_status,
    validate: pods::pod,
    ..Strategy::PLAIN
};
/// For Services.
pub const SERVICE: Strategy = Strategy {
    names: Names::Label,
    returned: true,
    updated: services::update,
    validate: services::validate,
    ..Strategy::PLAIN
};
/// For ConfigMaps.
pub const CONFIG_MAP: Strategy = Strategy { validate: configmap_secret::config_map, ..Strategy::PLAIN };
/// For Secrets.
pub const SECRET: Strategy = Strategy {
    created: prepare::secret,
    updated: |new, _| prepare::secret(new),
    validate: configmap_secret::secret,
    ..Strategy::PLAIN
};
/// For PersistentVolumes.
pub const VOLUME: Strategy = Strategy { returned: true, created: prepare::pending, ..Strategy::PLAIN };
/// For PersistentVolumeClaims.
pub const CLAIM: Strategy = Strategy { validate: immutable::claim, ..VOLUME };
/// For Jobs.
pub const JOB: Strategy = Strategy {
    counted: true,
    orphans: true,
    created: prepare::job,
    validate: workloads::job,
    ..Strategy::PLAIN
};
/// For workloads that keep pods running.
pub const WORKLOAD: Strategy = Strategy { validate: workloads::workload, ..Strategy::COUNTED };
/// For StatefulSets.
pub const STATEFUL_SET: Strategy = Strategy { validate: workloads::stateful_set, ..Strategy::COUNTED };
/// For CronJobs.
pub const CRON_JOB: Strategy = Strategy { validate: workloads::cron_job, ..Strategy::COUNTED };
/// For ReplicationControllers.
pub const REPLICATION_CONTROLLER: Strategy =
    Strategy { orphans: true, validate: workloads::replication_controller, ..Strategy::COUNTED };
/// For ControllerRevisions.
pub const REVISION: Strategy =
    Strategy { validate: |new, old| immutable::fixed(new, old, &["data"]), ..Strategy::PLAIN };
/// For PriorityClasses.
pub const PRIORITY_CLASS: Strategy = Strategy { validate: immutable::priority_class, ..Strategy::COUNTED };
/// For StorageClasses.
pub const STORAGE_CLASS: Strategy = Strategy { validate: immutable::storage_class, ..Strategy::PLAIN };
/// For IngressClasses.
pub const INGRESS_CLASS: Strategy =
    Strategy { validate: |new, old| immutable::fixed(new, old, &["spec.controller"]), ..Strategy::COUNTED };
/// For RuntimeClasses.
pub const RUNTIME_CLASS: Strategy =
    Strategy { validate: |new, old| immutable::fixed(new, old, &["handler"]), ..Strategy::PLAIN };
/// For VolumeAttachments and ResourceClaims, whose spec is immutable.
pub const SPEC_KEPT: Strategy =
    Strategy { validate: |new, old| immutable::fixed(new, old, &["spec"]), ..Strategy::PLAIN };
/// For EndpointSlices.
pub const SLICE: Strategy =
    Strategy { validate: |new, old| immutable::fixed(new, old, &["addressType"]), ..Strategy::COUNTED };
/// For IPAddresses.
pub const ADDRESS: Strategy = Strategy { names: Names::Address, ..Strategy::PLAIN };
/// For CustomResourceDefinitions.
pub const DEFINITION: Strategy = Strategy::COUNTED;
/// For CertificateSigningRequests.
pub const SIGNING_REQUEST: Strategy = Strategy {
    names: Names::Path,
    updated: |new, old| new["spec"] = old["spec"].clone(),
    validate: validate::signing_request,
    ..Strategy::PLAIN
};
/// For FlowSchemas.
pub const FLOW_SCHEMA: Strategy = Strategy { validate: flowcontrol::schema, ..Strategy::COUNTED };
/// For PriorityLevelConfigurations.
pub const PRIORITY_LEVEL: Strategy = Strategy { validate: flowcontrol::level, ..Strategy::COUNTED };
/// For RBAC roles and bindings.
pub const RBAC: Strategy = Strategy { names: Names::Path, validate: rbac::validate, ..Strategy::PLAIN };
/// For APIServices.
pub const API_SERVICE: Strategy =
    Strategy { names: Names::Path, validate: validate::api_service, ..Strategy::PLAIN };
