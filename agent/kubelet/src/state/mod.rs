//! The data that the kubelet's loops share. Nothing here runs a loop, or imports one.

mod container;
mod handle;
mod images;
mod large_environments;
mod machine;
pub(crate) mod mirror;
mod pods;
mod pressure;
mod runtime;
mod static_pod;
mod status;

pub(crate) use container::{PodContainer, Role, host_ports, members};
pub(crate) use handle::{Kill, KillCause, PodHandle, PodState, ResizePending, Running, Stage};
pub(crate) use images::Images;
pub(crate) use large_environments::{LargeEnvironments, OverLimit};
pub(crate) use machine::Machine;
pub(crate) use pods::Pods;
pub(crate) use pressure::Pressure;
pub(crate) use runtime::RuntimeState;
pub(crate) use static_pod::{CRITICAL_PRIORITY, REMEMBERED, SOURCE, is_critical, is_static, remember_static};
pub(crate) use status::{ALL_RESTARTING, merge, owns_condition};
