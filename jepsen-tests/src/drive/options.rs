//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use super::plant::Plant;
use super::target::Target;

/// Attacks stores that speak etcd's API, and judges what their clients saw.
#[derive(Debug, Parser)]
#[command(name = "jepsen-tests")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Starts servers, lets clients and faults loose on them, and judges the history.
    Run(Options),
    /// Does many short runs, of one target and workload after the other.
    Soak(Soak),
    /// Checks Raft members, SQLite and the checkers themselves in about a minute.
    Quick(Quick),
    /// Judges the history of a run again.
    Check {
        /// The run's history.jsonl.
        file: PathBuf,
        /// Where to put the report; nowhere by default.
        #[arg(long, value_name = "FOLDER")]
        report: Option<PathBuf>,
    },
    /// Lists targets, workloads and nemeses.
    List,
}

/// What to run.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// What to attack: a name that `list` tells, or host:port,host:port,... of what runs already.
    #[arg(long, default_value = "skiff")]
    pub(crate) target: Target,
    /// How many servers; by default as many as are usual for the target.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub(crate) members: Option<u8>,
    /// What the clients do.
    #[arg(long, default_value = "register")]
    pub(crate) workload: String,
    /// What is done to the servers: names, separated by commas; `all`, or `none`. By default processes die and
    /// hang, and connections of a cluster or to a database are cut.
    #[arg(long, value_name = "NAMES")]
    pub(crate) nemesis: Option<String>,
    /// A bug to plant. The run then ends with status 1 if it is found, and with 2 if not.
    #[arg(long, value_enum, value_name = "BUG")]
    pub(crate) plant: Option<Plant>,
    /// How long the faults go on: 60, 60s, 10m or 8h.
    #[arg(long, default_value = "60s", value_parser = duration)]
    pub(crate) time: Duration,
    /// Where all that is random comes from; a new one by default.
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// How many turns all clients take together in a second, where the servers keep up.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) rate: u32,
    /// How many clients there are.
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) clients: u16,
    /// Where the history, the report and the servers' files go; a new folder below the build folder by default.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) out: Option<PathBuf>,
    /// The skiff to attack; by default the one built beside this program.
    #[arg(long, value_name = "FILE")]
    pub(crate) binary: Option<PathBuf>,
    /// The skiff that the nemesis `upgrade` brings; by default the one that is there.
    #[arg(long, value_name = "FILE")]
    pub(crate) newer: Option<PathBuf>,
}

/// What to run for hours.
#[derive(Clone, Debug, Args)]
pub(crate) struct Soak {
    /// Which targets take turns, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "skiff,kine-sqlite,kine-postgres,kine-mariadb")]
    pub(crate) target: Vec<Target>,
    /// What is done to the servers.
    #[arg(long, default_value = "all", value_name = "NAMES")]
    pub(crate) nemesis: String,
    /// How long all runs take together; each target has at least one, however short this is.
    #[arg(long, default_value = "8h", value_parser = duration)]
    pub(crate) time: Duration,
    /// How long the faults of each run go on.
    #[arg(long, default_value = "60s", value_parser = duration)]
    pub(crate) each: Duration,
    /// Where the seeds of the runs come from.
    #[arg(long)]
    pub(crate) seed: Option<u64>,
}

/// The check of `make consistency`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Quick {
    /// How long the faults of all runs go on together; starting and judging take about 30 s more.
    #[arg(long, default_value = "30s", value_parser = duration)]
    pub(crate) time: Duration,
    /// The seed of the runs; a new one by default.
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Where the reports go; a new folder below the build folder by default.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) out: Option<PathBuf>,
    /// The skiff to attack; by default the one built beside this program.
    #[arg(long, value_name = "FILE")]
    pub(crate) binary: Option<PathBuf>,
}

/// A time as a number with a unit; seconds without.
fn duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = match text.char_indices().find(|(_, letter)| !letter.is_ascii_digit()) {
        Some((at, _)) => text.split_at(at),
        None => (text, "s"),
    };
    let seconds = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3_600,
        _ => return Err("it is a whole number with s, m or h behind it".to_owned()),
    };
    let number: u64 = number.parse().map_err(|_| "it begins with a whole number")?;
    number.checked_mul(seconds).map(Duration::from_secs).ok_or_else(|| "nobody has that much time".to_owned())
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
