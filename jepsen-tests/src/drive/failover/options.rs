//! The flags of `sql-failover`.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Args, ValueEnum, value_parser};

use crate::drive::batch::seeds;

/// The workloads without leases, which outlive their TTL by an outage of the database.
pub(super) const WORKLOADS: [&str; 7] = ["register", "set", "append", "write-read", "bank", "watch", "queue"];

/// The experiment.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Comma-separated databases; each gets every seed. By default all that the other flags apply to.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(super) database: Vec<Kind>,
    /// A seed, or a range such as 1-20; a new seed by default. Seeds 1-6 together have every nemesis and route.
    #[arg(long, alias = "seed", value_parser = seeds)]
    pub(super) seeds: Option<RangeInclusive<u64>>,
    /// Number of runs at once.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=32))]
    pub(super) jobs: u8,
    /// Number of faults that a seed draws.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u8).range(1..=30))]
    pub(super) faults: u8,
    /// Comma-separated faults to inject instead, in this order.
    #[arg(long, value_enum, value_delimiter = ',', conflicts_with = "faults")]
    pub(super) nemesis: Vec<Nemesis>,
    /// How the servers reach the primary; by default the seed chooses.
    #[arg(long, value_enum)]
    pub(super) route: Option<Route>,
    /// By default asynchronous for PostgreSQL with an even seed, and otherwise synchronous.
    #[arg(long, value_enum)]
    pub(super) replication: Option<Replication>,
    /// Servers to kill during each fault of the database; by default the seed chooses.
    #[arg(long, value_enum)]
    pub(super) kill: Option<Kill>,
    /// Client workload; by default the seed chooses.
    #[arg(long, value_parser = PossibleValuesParser::new(WORKLOADS))]
    pub(super) workload: Option<String>,
    /// Number of servers. Every other one has a --replica-dir.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u8).range(2..=9))]
    pub(super) servers: u8,
    /// Target rate of workload steps per second, across all clients.
    #[arg(long, default_value_t = 12, value_parser = value_parser!(u32).range(1..=10_000))]
    pub(super) rate: u32,
    /// A bug to plant in a debug build, under the fault that shows it. The exit status is 1 if it is found, and 2 if not.
    #[arg(long, value_enum, value_name = "BUG")]
    #[arg(conflicts_with_all = ["database", "nemesis", "faults", "route", "replication", "kill"])]
    pub(super) plant: Option<Plant>,
    /// The skiff binary to test; by default the one built next to this program.
    #[arg(long, value_name = "FILE")]
    pub(super) binary: Option<PathBuf>,
    /// Directory for reports, histories and logs; by default a new one in the build directory.
    #[arg(long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    /// PostgreSQL with standbys, under Patroni
    Postgres,
    /// MariaDB with replicas, which the harness promotes
    Mariadb,
    /// Three nodes of Galera
    Galera,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Route {
    /// A URL with every host of PostgreSQL
    MultiHost,
    /// HAProxy
    Haproxy,
    /// PgBouncer in transaction mode, in front of HAProxy
    Pgbouncer,
    /// A host name that moves; on Galera each server begins at another node
    Name,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Replication {
    Sync,
    Async,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Kill {
    None,
    One,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Plant {
    /// Servers write to a primary that default_transaction_read_only has closed
    WritesToFencedPrimary,
    /// A commit in doubt is acknowledged because the primary shows it
    TrustsVisibleCommit,
}

/// A fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Nemesis {
    /// A planned change of the primary, which ends its connections
    Switchover,
    /// A planned change in which the old primary is made read-only, and keeps its connections
    FencedSwitchover,
    /// The primary vanishes without a reset
    Power,
    /// The primary is cut off from the rest of the database, while the servers still reach it
    Partition,
    /// Replication stalls, and resumes
    Stall,
    /// Replication stalls, then the primary vanishes
    StallPower,
    /// As stall-power; meanwhile the connections that wait for a standby are ended
    StallTerminate,
    /// As stall-power; meanwhile the waits for a standby are cancelled
    StallCancel,
    /// As stall-power; meanwhile the primary crashes and recovers
    StallRestart,
    /// The primary ends the servers' connections, again and again
    Terminate,
    /// A server gets SIGKILL in its turn to write
    ServerKill,
    /// A server loses power in its turn to write, and boots from what had reached its disk
    ServerPower,
}
