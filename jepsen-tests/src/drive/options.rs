//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use super::plant::Plant;
use super::target::Target;
use super::{cluster, failover, recovery};

/// Injects faults into stores that implement the etcd API, or into a whole cluster, and checks the client history for anomalies.
#[derive(Debug, Parser)]
#[command(name = "jepsen-tests")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Starts servers, runs a workload while injecting faults, and checks the history.
    Run(Options),
    /// Performs many short runs, cycling through targets and workloads.
    Soak(Soak),
    /// Checks Raft members, SQLite, the checkers themselves and a whole cluster in about three minutes.
    Quick(Quick),
    /// Checks the history of a previous run.
    Check {
        /// The run's history.jsonl.
        file: PathBuf,
        /// Directory for the report; by default none is written.
        #[arg(long, value_name = "FOLDER")]
        report: Option<PathBuf>,
    },
    /// Injects faults into three servers and their agents, under Kubernetes clients and real pods. Needs root.
    Cluster(cluster::Options),
    /// Checks the history of a previous run of `cluster`.
    CheckCluster {
        /// The run's history.json.
        file: PathBuf,
        /// Directory for the report; by default none is written.
        #[arg(long, value_name = "DIR")]
        report: Option<PathBuf>,
    },
    /// Measures how long each failure of one server stops agents, the virtual address and controllers. Needs root.
    BenchFailover(cluster::BenchOptions),
    /// Fails PostgreSQL, MariaDB and Galera over below `skiff kine`, checks the history and measures the outage. Needs root.
    SqlFailover(failover::Options),
    /// Draws sequences of an owner's commands and mishaps, and checks that none costs the cluster or its backups. Needs root.
    Recovery(recovery::Options),
    /// Lists targets, workloads and nemeses.
    List,
}

/// What to run.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// System under test: a name from `list`, or host:port,host:port,... of running servers.
    #[arg(long, default_value = "skiff")]
    pub(crate) target: Target,
    /// Number of servers; the default depends on the target.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub(crate) members: Option<u8>,
    /// Client workload.
    #[arg(long, default_value = "register")]
    pub(crate) workload: String,
    /// Faults to inject: comma-separated names, `all` or `none`. By default processes are killed and paused,
    /// and the cluster or its database is partitioned.
    #[arg(long, value_name = "NAMES")]
    pub(crate) nemesis: Option<String>,
    /// A bug to plant. The run then exits with status 1 if the bug is found, and 2 if not.
    #[arg(long, value_enum, value_name = "BUG")]
    pub(crate) plant: Option<Plant>,
    /// Duration of fault injection: 60, 60s, 10m or 8h.
    #[arg(long, default_value = "60s", value_parser = duration)]
    pub(crate) time: Duration,
    /// Random seed; a new one by default.
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Target rate of workload steps per second, across all clients.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) rate: u32,
    /// Number of clients.
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) clients: u16,
    /// Directory for the history, report and server files; by default a new one in the build directory.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) out: Option<PathBuf>,
    /// The skiff binary to test; by default the one built next to this program.
    #[arg(long, value_name = "FILE")]
    pub(crate) binary: Option<PathBuf>,
    /// The skiff binary that the `upgrade` nemesis switches to; by default the current one.
    #[arg(long, value_name = "FILE")]
    pub(crate) newer: Option<PathBuf>,
}

/// What to run for hours.
#[derive(Clone, Debug, Args)]
pub(crate) struct Soak {
    /// Comma-separated targets to cycle through.
    #[arg(long, value_delimiter = ',', default_value = "skiff,kine-sqlite,kine-postgres,kine-mariadb")]
    pub(crate) target: Vec<Target>,
    /// Faults to inject.
    #[arg(long, default_value = "all", value_name = "NAMES")]
    pub(crate) nemesis: String,
    /// Total duration of all runs; each target always gets at least one run.
    #[arg(long, default_value = "8h", value_parser = duration)]
    pub(crate) time: Duration,
    /// Duration of fault injection in each run.
    #[arg(long, default_value = "60s", value_parser = duration)]
    pub(crate) each: Duration,
    /// Seed from which the seed of each run is derived.
    #[arg(long)]
    pub(crate) seed: Option<u64>,
}

/// The check of `make consistency`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Quick {
    /// Duration of fault injection into the datastores. The cluster gets two faults, and one more for each 30 s.
    #[arg(long, default_value = "30s", value_parser = duration)]
    pub(crate) time: Duration,
    /// The seed of the runs; a new one by default.
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Directory for the reports; by default a new one in the build directory.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) out: Option<PathBuf>,
    /// The skiff binary to test; by default the one built next to this program.
    #[arg(long, value_name = "FILE")]
    pub(crate) binary: Option<PathBuf>,
}

/// A time as a number with a unit; seconds without.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = match text.char_indices().find(|(_, letter)| !letter.is_ascii_digit()) {
        Some((at, _)) => text.split_at(at),
        None => (text, "s"),
    };
    let seconds = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3_600,
        _ => return Err("expected an integer followed by s, m or h".to_owned()),
    };
    let number: u64 = number.parse().map_err(|_| "must start with an integer")?;
    number.checked_mul(seconds).map(Duration::from_secs).ok_or_else(|| "duration is too large".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_units() {
        assert_eq!(duration("90"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("2h"), Ok(Duration::from_secs(7_200)));
        assert!(
            duration("2d").is_err() && duration("h").is_err() && duration("99999999999999999999").is_err()
        );
    }

    #[test]
    fn the_command_line_holds_together() {
        <Arguments as clap::CommandFactory>::command().debug_assert();
    }
}
