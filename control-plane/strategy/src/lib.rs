//! What the API server does differently for each built-in kind: defaults, the fields that it sets or drops,
//! validation and warnings. A kind implements `Strategy` on its typed struct, and the API server calls it through
//! [`Kind`], on JSON. Nothing here does I/O. The feature gates are Kubernetes 1.36's defaults.
//!
//! There is a module for each API group.
//!
//! Upstream: `defaults.go` and `validation` in `pkg/apis`, the warnings in `pkg/api`, and `strategy.go` in
//! `pkg/registry`.

pub mod admissionregistration;
pub mod apiextensions;
pub mod apiregistration;
pub mod apps;
pub mod autoscaling;
pub mod batch;
pub mod certificates;
pub mod coordination;
pub mod core;
#[cfg(test)]
mod corpus_tests;
mod decoded;
pub mod discovery;
pub mod events;
pub mod flowcontrol;
mod kind;
pub mod meta;
pub mod networking;
pub mod node;
mod optional;
mod overlay;
pub mod policy;
pub mod rbac;
pub mod resource;
pub mod scheduling;
pub mod storage;
mod strategy;
#[cfg(test)]
mod testing;

pub use decoded::Decoded;
pub use kind::{Kind, Validated};
pub use strategy::Subresource;

/// What every module of a kind imports.
mod prelude {
    pub(crate) use skiff_apimachinery::field::{ErrorList, Path};
    pub(crate) use skiff_apimachinery::validation;

    pub(crate) use crate::kind::{Kinds, kind};
    pub(crate) use crate::optional::{OptionalList, OptionalText};
    pub(crate) use crate::strategy::{NameFormat, Strategy, Subresource};
}

static GROUPS: &[&prelude::Kinds] = &[
    &core::KINDS,
    &core::pod::KINDS,
    &core::volume::KINDS,
    &admissionregistration::KINDS,
    &apiextensions::KINDS,
    &apiregistration::KINDS,
    &apps::KINDS,
    &autoscaling::KINDS,
    &batch::KINDS,
    &certificates::KINDS,
    &coordination::KINDS,
    &discovery::KINDS,
    &events::KINDS,
    &flowcontrol::KINDS,
    &networking::KINDS,
    &node::KINDS,
    &policy::KINDS,
    &rbac::KINDS,
    &resource::KINDS,
    &scheduling::KINDS,
    &storage::KINDS,
];

/// The strategy of a built-in kind. There is none for kinds that are not stored, and
/// for `autoscaling/v1`, which is converted first.
pub fn lookup(group: &str, version: &str, kind: &str) -> Option<&'static dyn Kind> {
    kinds().find(|known| known.gvk() == (group, version, kind))
}

/// The strategies of all kinds, those of the core group first.
pub fn kinds() -> impl Iterator<Item = &'static dyn Kind> {
    GROUPS.iter().flat_map(|kinds| kinds.iter().copied())
}
