//! The node as its users meet it: real containerd, runc and CNI plugins, and an unmodified kubectl, on the
//! hosts of `skiff-testbed`. Needs root.
//!
//! Most tests share one cluster ([`shared`]); those that damage theirs start their own. They mostly wait, so
//! they are quickest with more threads than cores: `--test-threads=6`.

mod availability;
mod bad_input;
mod churn;
mod edge;
mod environment;
mod eviction;
mod images;
mod k3s_defaults;
mod kubelet_api;
mod large_objects;
mod lifecycle;
mod logind;
mod logs;
mod network;
mod node_object;
mod pod_limits;
mod probes;
mod resources;
mod runtime;
mod runtime_settings;
mod security;
mod settings;
mod shared;
mod shutdown;
mod static_pods;
mod streams;
mod termination;
mod traces;
mod volumes;
mod workloads;

/// The binary under test.
const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");
