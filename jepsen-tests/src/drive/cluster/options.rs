//! The flags of `cluster` and `bench-failover`.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use skiff_test_support::Fault;

use super::nemesis::Nemesis;
use crate::drive::batch::{self, seeds};
pub(super) use crate::drive::batch::{name, names};
use crate::drive::options::duration;
use crate::drive::target::Database;

/// The most faults of one run, whose history is kept in memory.
pub(crate) const MAX_FAULTS: u64 = 30;

/// The experiment.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Comma-separated datastores; each gets every seed.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "raft")]
    pub(super) datastore: Vec<Datastore>,
    /// A seed, or a range such as 1-20; a new seed by default. Seeds 1-5 together have every nemesis.
    #[arg(long, alias = "seed", value_parser = seeds)]
    pub(super) seeds: Option<RangeInclusive<u64>>,
    /// Number of clusters that run at once.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=32))]
    pub(super) jobs: u8,
    /// Number of faults in each run, one after the other.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u64).range(1..=MAX_FAULTS))]
    pub(super) faults: u64,
    /// Comma-separated faults to draw from; all by default.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(super) nemesis: Vec<Nemesis>,
    /// A bug to plant, under the one fault that shows it. The exit status is 1 if it is found, and 2 if not.
    #[arg(long, value_enum, value_name = "BUG", conflicts_with_all = ["nemesis", "faults"])]
    pub(super) plant: Option<Plant>,
    /// The servers' node-monitor-grace-period, from 5s to 60s. The first fault of a run outlasts it.
    #[arg(long, default_value = "20s", value_parser = grace_period)]
    pub(super) grace_period: Duration,
    #[command(flatten)]
    pub(super) common: Common,
}

/// The benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct BenchOptions {
    /// The servers' datastore.
    #[arg(long, value_enum, default_value = "raft")]
    pub(super) datastore: Datastore,
    /// Comma-separated failures; by default every failure of one server.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(super) nemesis: Vec<Nemesis>,
    /// Comma-separated servers to fail.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "leader,follower")]
    pub(super) server: Vec<Case>,
    #[command(flatten)]
    pub(super) common: Common,
}

/// Flags of both.
#[derive(Clone, Debug, Args)]
pub(super) struct Common {
    /// The skiff binary to test; by default the one built next to this program.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Start the servers without --control-plane-vip, as older releases require.
    #[arg(long)]
    pub(super) no_vip: bool,
    /// Directory for reports, histories and logs; by default a new one in the build directory.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Datastore {
    Raft,
    Postgres,
    Mysql,
    Mariadb,
}

/// Bugs that are planted from outside the binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Plant {
    /// An agent stays with a server that has lost its datastore
    StickyBalancer,
    /// The pod of an unreachable node is deleted without waiting for its kubelet
    ForceDelete,
}

/// Which server the benchmark fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Case {
    /// The worst case: it leads Raft and the controllers, holds the virtual address and serves an agent
    Leader,
    /// The one with the fewest of those roles
    Follower,
}

impl Datastore {
    pub(super) fn database(self) -> Option<Database> {
        match self {
            Datastore::Raft => None,
            Datastore::Postgres => Some(Database::Postgres),
            Datastore::Mysql => Some(Database::Mysql),
            Datastore::Mariadb => Some(Database::Mariadb),
        }
    }
}

impl Common {
    pub(super) fn binary(&self) -> Result<PathBuf, Fault> {
        batch::binary(self.binary.clone())
    }

    /// Creates the directory for the results, which must be empty.
    pub(super) fn create_out(&self, label: &str) -> Result<PathBuf, Fault> {
        batch::create_out(self.out.clone(), label)
    }
}

/// The name and description of each nemesis.
pub(crate) fn nemeses() -> Vec<(String, String)> {
    batch::describe::<Nemesis>()
}

fn grace_period(text: &str) -> Result<Duration, String> {
    let period = duration(text)?;
    if (5..=60).contains(&period.as_secs()) { Ok(period) } else { Err("expected 5s to 60s".to_owned()) }
}
