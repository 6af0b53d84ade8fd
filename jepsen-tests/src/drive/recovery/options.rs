//! The flags of `recovery`.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use clap::{Args, ValueEnum, value_parser};

use super::check::Violation;
use super::step::Step;
use crate::drive::batch::seeds;
use crate::drive::plant::bug::Bug;

/// The experiment.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Comma-separated datastores that the cluster begins on; each gets every seed.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "raft")]
    pub(super) datastore: Vec<Datastore>,
    /// A seed, or a range such as 1-100; by default a new seed, and 1-100 with --plant.
    #[arg(long, alias = "seed", value_parser = seeds)]
    pub(super) seeds: Option<RangeInclusive<u64>>,
    /// Number of steps that a seed draws, after the cluster has grown to its first size.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u8).range(1..=100))]
    pub(super) steps: u8,
    /// Comma-separated steps to run instead, such as save:1,add:2,wipe:1; `list` has their kinds.
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["seeds", "steps"])]
    pub(super) sequence: Vec<Step>,
    /// Print the sequences, and run nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Maximum number of runs spent on shrinking each failing sequence.
    #[arg(long, default_value_t = 20, value_name = "RUNS")]
    pub(super) shrink: u16,
    /// Number of runs at once.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=32))]
    pub(super) jobs: u8,
    /// A bug to plant in a debug build. Seeds run until one finds it; the exit status is then 1, and otherwise 2.
    #[arg(long, value_enum, value_name = "BUG")]
    pub(super) plant: Option<Plant>,
    /// The skiff binary to test; by default the one built next to this program.
    #[arg(long, value_name = "FILE")]
    pub(super) binary: Option<PathBuf>,
    /// Directory for reports, transcripts and logs; by default a new one in the build directory.
    #[arg(long, value_name = "DIR")]
    pub(super) out: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Datastore {
    /// The embedded etcd
    Raft,
    /// PostgreSQL
    Postgres,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Plant {
    /// Retention deletes the snapshots of another cluster
    PrunesForeignSnapshots,
    /// A server that has held a cluster serves an empty datastore
    ServesEmptyDatastore,
    /// Old servers keep serving beside the cluster that has replaced theirs
    IgnoresNewerEpoch,
}

impl Plant {
    pub(super) fn bug(self) -> Bug {
        match self {
            Plant::PrunesForeignSnapshots => Bug::PrunesForeignSnapshots,
            Plant::ServesEmptyDatastore => Bug::ServesEmptyDatastore,
            Plant::IgnoresNewerEpoch => Bug::IgnoresNewerEpoch,
        }
    }

    /// Whether this bug is what a run has found.
    pub(super) fn explains(self, violation: &Violation) -> bool {
        match self {
            Plant::PrunesForeignSnapshots => matches!(violation, Violation::BackupMissing { .. }),
            Plant::ServesEmptyDatastore => matches!(violation, Violation::WrongDatastore(_)),
            Plant::IgnoresNewerEpoch => matches!(violation, Violation::TwoSides(..)),
        }
    }
}
