//! The few things that single resources do in their own way: functions of the object alone,
//! that read no store and no clock.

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

/// What a resource does in its own way.
#[derive(Clone, Copy)]
pub struct Strategy {
    /// What names are allowed.
    pub names: Names,
    /// `metadata.generation` counts changes of what is wanted.
    pub counted: bool,
    /// A new object keeps the status it comes with.
    pub keeps_status: bool,
    /// A deletion answers the object, and not a `Status`.
    pub returned: bool,
    /// Who deletes it without a word about its dependents leaves them alone.
    pub orphans: bool,
    /// Completes a new object.
    pub created: fn(&mut Value),
    /// Completes a change: the new object, and the one before.
    pub updated: fn(&mut Value, &Value),
    /// The same where only its status is to change.
    pub reported: fn(&mut Value, &Value),
    /// Finds what is wrong with an object; the one before is given where there was one.
    pub validate: fn(&Value, Option<&Value>) -> Vec<Cause>,
    /// How it is kept, where that is another kind or version.
    pub conversion: Option<Conversion>,
}

/// Between the version that is served and the one that is kept. `apiVersion` and `kind` are
/// set by the caller.
#[derive(Clone, Copy)]
pub struct Conversion {
    /// As it is kept.
    pub to_stored: fn(&mut Value),
    /// As it is served.
    pub to_served: fn(&mut Value),
}

impl std::fmt::Debug for Strategy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Strategy").field("names", &self.names).finish_non_exhaustive()
    }
}

impl Strategy {
    /// Nothing of its own.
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
    /// Changes are counted.
    pub const COUNTED: Strategy = Strategy { counted: true, ..Strategy::PLAIN };
    /// The deleted object is answered.
    pub const RETURNED: Strategy = Strategy { returned: true, ..Strategy::PLAIN };
    /// A new object has a status already.
    pub const KEEPS_STATUS: Strategy = Strategy { keeps_status: true, ..Strategy::PLAIN };
}

/// Of events: they have no other version of themselves, but another group.
pub const EVENT: Strategy = Strategy::PLAIN;
/// Of events in their own group, which are kept as those of the core group.
pub const REGARDING_EVENT: Strategy = Strategy { conversion: Some(events::EVENT), ..Strategy::PLAIN };
/// Of autoscalers.
pub const SCALER: Strategy = Strategy {
    created: hpa::set_defaults,
    updated: |new, _| hpa::set_defaults(new),
    validate: hpa::validate,
    ..Strategy::COUNTED
};
/// Of autoscalers in version 1.
pub const SCALER_V1: Strategy = Strategy {
    created: |new| hpa::v1::keep_status(new, &Value::Null),
    updated: hpa::v1::keep_status,
    reported: hpa::v1::keep_spec,
    validate: hpa::v1::validate,
    conversion: Some(hpa::v1::CONVERSION),
    ..Strategy::COUNTED
};
/// Of namespaces.
pub const NAMESPACE: Strategy = Strategy {
    names: Names::Label,
    created: prepare::namespace,
    // Who changes it says nothing about what keeps it: that has a place of its own.
    updated: |new, old| new["spec"] = old["spec"].clone(),
    returned: true,
    ..Strategy::PLAIN
};
/// Of pods.
pub const POD: Strategy = Strategy {
    counted: true,
    returned: true,
    created: prepare::pod,
    updated: prepare::pod_update,
    reported: prepare::pod_status,
    validate: pods::pod,
    ..Strategy::PLAIN
};
/// Of services.
pub const SERVICE: Strategy = Strategy {
    names: Names::Label,
    returned: true,
    updated: services::update,
    validate: services::validate,
    ..Strategy::PLAIN
};
/// Of config maps.
pub const CONFIG_MAP: Strategy = Strategy { validate: configmap_secret::config_map, ..Strategy::PLAIN };
/// Of secrets.
pub const SECRET: Strategy = Strategy {
    created: prepare::secret,
    updated: |new, _| prepare::secret(new),
    validate: configmap_secret::secret,
    ..Strategy::PLAIN
};
/// Of persistent volumes.
pub const VOLUME: Strategy = Strategy { returned: true, created: prepare::pending, ..Strategy::PLAIN };
/// Of claims.
pub const CLAIM: Strategy = Strategy { validate: immutable::claim, ..VOLUME };
/// Of jobs.
pub const JOB: Strategy = Strategy {
    counted: true,
    orphans: true,
    created: prepare::job,
    validate: workloads::job,
    ..Strategy::PLAIN
};
/// Of those who make pods and keep them.
pub const WORKLOAD: Strategy = Strategy { validate: workloads::workload, ..Strategy::COUNTED };
/// Of stateful sets.
pub const STATEFUL_SET: Strategy = Strategy { validate: workloads::stateful_set, ..Strategy::COUNTED };
/// Of cron jobs.
pub const CRON_JOB: Strategy = Strategy { validate: workloads::cron_job, ..Strategy::COUNTED };
/// Of replication controllers.
pub const REPLICATION_CONTROLLER: Strategy =
    Strategy { orphans: true, validate: workloads::replication_controller, ..Strategy::COUNTED };
/// Of revisions of those who make pods.
pub const REVISION: Strategy =
    Strategy { validate: |new, old| immutable::fixed(new, old, &["data"]), ..Strategy::PLAIN };
/// Of priority classes.
pub const PRIORITY_CLASS: Strategy = Strategy { validate: immutable::priority_class, ..Strategy::COUNTED };
/// Of classes of storage.
pub const STORAGE_CLASS: Strategy = Strategy { validate: immutable::storage_class, ..Strategy::PLAIN };
/// Of classes of ingresses.
pub const INGRESS_CLASS: Strategy =
    Strategy { validate: |new, old| immutable::fixed(new, old, &["spec.controller"]), ..Strategy::COUNTED };
/// Of classes of what runs containers.
pub const RUNTIME_CLASS: Strategy =
    Strategy { validate: |new, old| immutable::fixed(new, old, &["handler"]), ..Strategy::PLAIN };
/// Of attachments, and claims of devices.
pub const SPEC_KEPT: Strategy =
    Strategy { validate: |new, old| immutable::fixed(new, old, &["spec"]), ..Strategy::PLAIN };
/// Of endpoint slices.
pub const SLICE: Strategy =
    Strategy { validate: |new, old| immutable::fixed(new, old, &["addressType"]), ..Strategy::COUNTED };
/// Of addresses.
pub const ADDRESS: Strategy = Strategy { names: Names::Address, ..Strategy::PLAIN };
/// Of definitions of resources.
pub const DEFINITION: Strategy =
    Strategy { counted: true, created: super::crd::prepare, validate: super::crd::check, ..Strategy::PLAIN };
/// Of requests for certificates.
pub const SIGNING_REQUEST: Strategy = Strategy {
    names: Names::Path,
    updated: |new, old| new["spec"] = old["spec"].clone(),
    validate: validate::signing_request,
    ..Strategy::PLAIN
};
/// Of flow schemas.
pub const FLOW_SCHEMA: Strategy = Strategy { validate: flowcontrol::schema, ..Strategy::COUNTED };
/// Of priority levels.
pub const PRIORITY_LEVEL: Strategy = Strategy { validate: flowcontrol::level, ..Strategy::COUNTED };
/// Of roles and their bindings.
pub const RBAC: Strategy = Strategy { names: Names::Path, validate: rbac::validate, ..Strategy::PLAIN };
/// Of who serves a group and version.
pub const API_SERVICE: Strategy =
    Strategy { names: Names::Path, validate: validate::api_service, ..Strategy::PLAIN };
