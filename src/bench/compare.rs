//! `skiff bench compare`: measures two servers side by side.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Command};
use skiff_benches::compare::{Options, Peer, Program, ROWS, compare};

use super::RunArgs;
use crate::cli::value;
use crate::util::parse::{count, non_empty};
use crate::util::{Exit, output};

const COMMAND: &str = "skiff bench compare";
/// kine's default datastore, in each server's own directory. Without `_synchronous`, each keeps its own default.
const SQLITE: &str = "sqlite://{dir}/state.db?_journal=WAL&cache=shared&_busy_timeout=30000\
    &_txlock=immediate&_stmt_cache_size=20";

const USAGE: &str = "\
skiff bench compare [flags]                               Against the etcd on PATH.
  skiff bench compare --against kine --binary ./kine        skiff kine against kine, on SQLite.
  skiff bench compare --against skiff --binary ./skiff.old  Against another build.";

const DETAILS: &str = "\
Starts the servers itself and measures them alternately on the same disk: theirs, ours,
theirs, ours. Under load each turn lasts two seconds, so that variations in the machine's
speed affect both alike. Ratios are ours divided by theirs, within the same turn. With the
defaults it takes about half an hour and a few GiB of disk.

CPU time, memory and bytes written are read from /proc. Fsyncs are counted with strace, in
separate runs that are not timed; the report says so if strace is missing. Against kine,
put is a transactional update, the only kind of write that kine accepts.";

#[derive(Debug, Args)]
pub(super) struct CompareArgs {
    /// Server to compare with
    #[arg(long, value_name = "SERVER", default_value = "etcd", value_parser = ["etcd", "kine", "skiff"])]
    against: String,
    /// Binary of that server (default: found on PATH)
    #[arg(long, value_name = "FILE")]
    binary: Option<String>,
    /// Skiff binary (default: this one)
    #[arg(long, value_name = "FILE")]
    own: Option<String>,
    /// With kine: the database for both servers (default: SQLite). {dir} is replaced with a new directory and
    /// {fresh} with a new name, as in postgres://u:pw@host/{fresh}
    #[arg(long, value_name = "URL")]
    datastore: Option<String>,
    /// Cluster size for the workloads: 1 or 3. Failover is always measured with three members
    #[arg(long, value_name = "N", default_value = "1", value_parser = positive)]
    members: usize,
    /// Only rows whose name contains one of these words, such as put,snapshot
    #[arg(long, value_name = "LIST")]
    only: Option<String>,
    /// How many times each server is measured
    #[arg(long, value_name = "N", default_value = "3", value_parser = positive)]
    rounds: usize,
    /// Duration of each workload
    #[arg(long, default_value = "10s", value_parser = value::duration)]
    duration: Duration,
    /// Number of keys in the rows with "many keys"
    #[arg(long, value_name = "N", default_value = "1000000", value_parser = positive)]
    keys: usize,
    /// Number of watchers in the rows with "many watchers"
    #[arg(long, value_name = "N", default_value = "1000", value_parser = positive)]
    watchers: usize,
    /// Parent of the servers' temporary data directory; choose the disk to measure
    #[arg(long, default_value = ".")]
    dir: String,
    #[command(flatten)]
    run: RunArgs,
}

fn positive(text: &str) -> Result<usize, String> {
    Some(count(text)?).filter(|number| *number > 0).ok_or_else(|| "must be at least 1".to_owned())
}

pub(super) fn command() -> Command {
    CompareArgs::augment_args(Command::new("compare"))
        .about("Compare this binary's store with etcd, kine or another build of skiff")
        .override_usage(USAGE)
        .after_help(DETAILS)
}

pub(super) fn run(args: &CompareArgs) -> Result<(), Exit> {
    let dir = tempfile::Builder::new()
        .prefix("skiff-bench-")
        .tempdir_in(&args.dir)
        .map_err(|e| format!("--dir: failed to create a directory in {}: {e}", args.dir))?;
    // The servers run in working directories of their own.
    let absolute = dir.path().canonicalize().map_err(|e| format!("{}: {e}", dir.path().display()))?;
    let options = options(args, absolute)?;
    let work = compare(&options, |step| eprintln!("{COMMAND}: {step}"));
    let comparison = args.run.runtime()?.block_on(work)?;
    args.run.write_json(&comparison)?;
    output::print(&comparison.to_string())
}

fn options(args: &CompareArgs, dir: PathBuf) -> Result<Options, Exit> {
    let CompareArgs { members, rounds, duration, keys, watchers, .. } = *args;
    let (theirs, ours) = peers(args)?;
    if ![1, 3].contains(&members) || (members == 3 && matches!(ours.program, Program::SkiffKine(_))) {
        return Err(Exit::Usage("--members must be 1 or 3, and 1 with kine".to_owned()));
    }
    let only = row_filter(args.only.as_deref().unwrap_or_default())?;
    Ok(Options { theirs, ours, members, rounds, duration, keys: keys as u64, watchers, dir, only })
}

fn row_filter(list: &str) -> Result<Vec<String>, Exit> {
    let (parts, names) = (value::list(list), ROWS.map(|row| row.name));
    match parts.iter().find(|part| !names.iter().any(|name| name.contains(part.as_str()))) {
        Some(part) => {
            Err(Exit::Usage(format!("--only: no row has {part:?} in its name:\n  {}", names.join("\n  "))))
        }
        None => Ok(parts),
    }
}

/// The other server, and Skiff.
fn peers(args: &CompareArgs) -> Result<(Peer, Peer), Exit> {
    let name = args.against.as_str();
    let datastore = match (non_empty(&args.datastore), name) {
        (None, _) => SQLITE.to_owned(),
        (Some(datastore), "kine") => datastore.to_owned(),
        _ => return Err(Exit::Usage("--datastore requires --against kine".to_owned())),
    };
    let (theirs, ours) = match name {
        "etcd" => (Program::Etcd, Program::Skiff),
        "kine" => (Program::Kine(datastore.clone()), Program::SkiffKine(datastore)),
        _ => (Program::Skiff, Program::Skiff),
    };
    let binary = match non_empty(&args.binary) {
        Some(path) => existing("binary", path)?,
        None => on_path(name)
            .ok_or_else(|| Exit::Usage(format!("{name} not found on PATH: install it, or set --binary")))?,
    };
    let own = match non_empty(&args.own) {
        Some(path) => existing("own", path)?,
        None => {
            std::env::current_exe().map_err(|e| format!("failed to locate this binary: {e}; set --own"))?
        }
    };
    let name = if name == "skiff" { "other skiff" } else { name };
    let theirs = Peer { name: name.to_owned(), program: theirs, binary };
    Ok((theirs, Peer { name: "skiff".to_owned(), program: ours, binary: own }))
}

/// An absolute path, since the servers run in other directories. Symlinks are not resolved: some programs
/// dispatch on the name they are invoked by.
fn existing(flag: &str, path: &str) -> Result<PathBuf, Exit> {
    let absolute = Path::new(path).metadata().and_then(|_| std::path::absolute(path));
    absolute.map_err(|e| Exit::Usage(format!("--{flag} {path}: {e}")))
}

fn on_path(name: &str) -> Option<PathBuf> {
    let dirs = std::env::var_os("PATH")?;
    std::env::split_paths(&dirs).map(|dir| dir.join(name)).find(|path| path.is_file())
}
