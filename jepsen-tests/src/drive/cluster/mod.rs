//! Runs on a whole cluster: three servers and two agents on the hosts of `skiff-testbed`.
//!
//! ```text
//! seeds.rs, experiment.rs   `cluster`: many runs, and one
//! bench.rs                  `bench-failover`
//! schedule.rs, nemesis.rs   which faults a seed has; how each is injected and undone
//! session.rs                a cluster under load, and the waits for its failover and recovery
//! fleet.rs, roles.rs        the hosts and the database; which server leads what
//! workload.rs, pods.rs      the clients that write, list and watch; the StatefulSets
//! observers.rs              Nodes, Leases and a controller
//! client.rs, recorder.rs    HTTP and reflectors; the history being written
//! ```
//!
//! A run lives on one thread in the lab's network namespace, and so does everything that it starts.

mod bench;
pub(super) mod client;
mod experiment;
mod fleet;
mod nemesis;
mod observers;
mod options;
mod pods;
mod recorder;
mod roles;
mod schedule;
mod seeds;
mod session;
mod workload;

pub(crate) use bench::bench;
pub(crate) use fleet::check_machine;
pub(crate) use options::{BenchOptions, MAX_FAULTS, Options, nemeses};
pub(crate) use seeds::{check_file, run_seeds};
