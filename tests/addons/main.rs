//! Volumes and the packaged components as their users meet them: real pods on the hosts of `skiff-testbed`, with
//! the real Helm and Traefik. Needs root.
//!
//! Most tests share one cluster ([`shared`]); those that kill a process start their own.

mod csi;
mod helm;
mod local_path;
mod metrics;
mod persistent_volumes;
mod shared;
mod takeover;
mod tour;
mod traefik;
mod undo;

/// The binary under test.
const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");
