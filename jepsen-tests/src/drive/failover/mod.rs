//! `sql-failover`: servers of `skiff kine` over a database that fails over, on the hosts of `skiff-testbed`.
//!
//! ```text
//! options.rs, plan.rs     the flags; what a seed chooses
//! seeds.rs, run.rs        many runs with their figures, and one
//! nemesis.rs              the course of each fault
//! clients.rs              the workload, and the probes of each server
//! servers.rs, route.rs    `skiff kine` under a supervisor; its way to the primary
//! database.rs             what a nemesis asks of patroni.rs, semisync.rs and galera.rs
//! mariadb.rs              MariaDB on one host
//! ```
//!
//! A run lives on one thread in the lab's network namespace. As in the testbed, a host or a database that does not do
//! its part panics, which leaves the run without a verdict.

mod clients;
mod database;
mod galera;
mod mariadb;
mod nemesis;
mod options;
mod patroni;
mod plan;
mod route;
mod run;
mod seeds;
mod semisync;
mod servers;

pub(crate) use options::{Nemesis, Options};
pub(crate) use seeds::run_seeds;
