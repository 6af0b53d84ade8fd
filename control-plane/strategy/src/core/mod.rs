//! The core API group. Pods and volumes list their kinds themselves.

mod config_map;
pub mod endpoints;
pub(crate) mod event;
mod limit_range;
mod namespace;
mod node;
pub mod pod;
mod resource_quota;
pub mod scheduling;
mod secret;
pub mod service;
mod service_account;
pub mod volume;

use skiff_kube::core::{
    ConfigMap, Endpoints, Event, LimitRange, Namespace, Node, ResourceQuota, Secret, Service, ServiceAccount,
};

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[
    kind::<ConfigMap>(),
    kind::<Endpoints>(),
    kind::<Event>(),
    kind::<LimitRange>(),
    kind::<Namespace>(),
    kind::<Node>(),
    kind::<ResourceQuota>(),
    kind::<Secret>(),
    kind::<Service>(),
    kind::<ServiceAccount>(),
];
