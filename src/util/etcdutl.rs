//! The command line of `skiff etcd util`. Upstream: etcd's `etcdutl/ctl.go`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Command, Subcommand, ValueEnum};
use serde_json::json;
use skiff_console::table::{self, Column};
use skiff_store::etcd_snapshot::Checksum;
use skiff_store_tools::etcdutl::{
    self, DefragProgress, DumpKeysOptions, DumpLogOptions, Input, LogFormat, ReadOptions, RestoreOptions,
};

use super::output::{self, WriteOut, human_bytes};
use super::parse::{count, non_empty, parse};
use super::restore::MemberArgs;
use super::{Exit, finish};

const EXAMPLES: &str = "\
A link to skiff named `etcdutl` runs this command too.

Examples:
  skiff etcd util status default.etcd
  skiff etcd util verify default.etcd
  etcdctl snapshot save backup && skiff etcd util snapshot restore backup --data-dir new.etcd

Run skiff etcd util <command> --help for details.";

#[derive(Debug, Subcommand)]
enum Tool {
    /// Show the status of a data directory or a snapshot
    #[command(
        override_usage = "skiff etcd util status <data-dir or snapshot> [flags]",
        after_help = "For a data directory, shows the state after the member's next start: log entries that are\n\
                      known to be committed are applied, and the others are counted as unconfirmed."
    )]
    Status(InspectArgs),
    /// Print the keyspace hash, as `etcdctl endpoint hashkv` does for a running member
    #[command(
        override_usage = "skiff etcd util hashkv <data-dir or snapshot> [--rev N] [flags]",
        after_help = "Members of a cluster have the same hash at the same revision and compacted revision."
    )]
    Hashkv {
        #[command(flatten)]
        inspect: InspectArgs,
        /// Revision; 0 for the latest
        #[arg(long, value_name = "N", default_value = "0", value_parser = count::<i64>)]
        rev: i64,
    },
    /// Check all data; report the first corruption and exit with code 1
    #[command(
        override_usage = "skiff etcd util verify <data-dir or snapshot> [flags]",
        after_help = "Changes nothing. Verifies every checksum (log, tables, metadata, index file, snapshot) and\n\
                      the consistency of key versions, revisions, leases, and of the log with the state."
    )]
    Verify(InspectArgs),
    /// Return the space of deleted data to the file system
    #[command(
        override_usage = "skiff etcd util defrag --data-dir <data-dir>",
        after_help = "Temporarily needs space for a copy of part of the data. Safe to interrupt."
    )]
    Defrag(InputArgs),
    /// Write out the Raft log or the keys: log, keys
    #[command(subcommand, override_usage = "skiff etcd util dump <command> [flags]")]
    Dump(Dump),
    /// Work with snapshots: status, restore, export
    #[command(subcommand, override_usage = "skiff etcd util snapshot <command> [flags]")]
    Snapshot(Snapshot),
    /// Print the version
    #[command(override_usage = "skiff etcd util version")]
    Version,
}

#[derive(Debug, Subcommand)]
enum Dump {
    /// Write out the Raft log, one JSON object per entry
    #[command(
        override_usage = "skiff etcd util dump log --data-dir <data-dir> [--from N] [--to N] [flags]",
        after_help = "Keys and values are shown in base64 and, where printable, as text. With --format protobuf,\n\
                      each entry is a skiff.raft.v1.DumpedEntry prefixed with its length as a varint; see\n\
                      raft/proto/skiff/raft/v1/dump.proto. The output contains every secret in the log."
    )]
    Log {
        #[command(flatten)]
        input: InputArgs,
        /// Index of the first entry
        #[arg(long, value_name = "N", default_value = "0", value_parser = count::<u64>)]
        from: u64,
        /// Index of the last entry; 0 for all
        #[arg(long, value_name = "N", default_value = "0", value_parser = count::<u64>)]
        to: u64,
        /// Encoding of the entries
        #[arg(long, default_value = "json")]
        format: Encoding,
    },
    /// Write out the keys in order, one JSON object per key
    #[command(
        override_usage = "skiff etcd util dump keys <data-dir or snapshot> [--prefix P] [--rev N] [--history]",
        after_help = "Keys and values are shown in base64 and, where printable, as text. Like a running member,\n\
                      it holds all current keys in memory, but not their values."
    )]
    Keys {
        #[command(flatten)]
        input: InputArgs,
        /// Only keys with this prefix
        #[arg(long)]
        prefix: Option<String>,
        /// Revision; 0 for the latest
        #[arg(long, value_name = "N", default_value = "0", value_parser = count::<i64>)]
        rev: i64,
        /// Include every retained version and deletion, newest first within a key
        #[arg(long)]
        history: bool,
        #[command(flatten)]
        read: ReadArgs,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Encoding {
    Json,
    Protobuf,
}

#[derive(Debug, Subcommand)]
enum Snapshot {
    /// Show the hash, revision, key count and size of a snapshot
    #[command(
        override_usage = "skiff etcd util snapshot status <snapshot> [flags]",
        after_help = "Verifies the checksum first. For a snapshot in etcd's format the output is that of etcdutl:\n\
                      the hash, and the number of key versions and other entries. For a native snapshot it is\n\
                      the hash that hashkv prints, and the number of keys."
    )]
    Status {
        /// Snapshot file
        snapshot: String,
        #[command(flatten)]
        read: ReadArgs,
        #[command(flatten)]
        out: WriteOut,
    },
    /// Restore a snapshot into the data directory of a member of a new cluster
    #[command(
        override_usage = "skiff etcd util snapshot restore <snapshot> --data-dir <new-dir> [flags]",
        after_help = "Run it once per member, with the same snapshot, --initial-cluster and --initial-cluster-token,\n\
                      and that member's --name, --initial-advertise-peer-urls and --data-dir. Then start each\n\
                      member with the same flags.\n\n\
                      The snapshot is one that `etcdctl snapshot save` took from skiff or etcd or, with\n\
                      --skip-hash-check, the file member/snap/db of a stopped etcd. The directory must be empty or\n\
                      absent. It appears complete or not at all."
    )]
    Restore(RestoreArgs),
    /// Write a snapshot that etcd's own tools can restore
    #[command(
        override_usage = "skiff etcd util snapshot export <data-dir or snapshot> <file> [flags]",
        after_help = "Includes all keys with their revisions and history, leases, users and roles. Members are not\n\
                      included: pass the new ones to `etcdutl snapshot restore`. Watches can resume."
    )]
    Export {
        /// Data directory or snapshot (unless --data-dir is set), then the file to write
        #[arg(value_name = "PATH")]
        paths: Vec<String>,
        /// Data directory of a stopped member
        #[arg(long, value_name = "DIR")]
        data_dir: Option<String>,
        #[command(flatten)]
        read: ReadArgs,
        #[command(flatten)]
        out: WriteOut,
    },
}

#[derive(Debug, Args)]
struct RestoreArgs {
    /// Snapshot file
    snapshot: String,
    /// Data directory to create (default: NAME.etcd)
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    #[command(flatten)]
    member: MemberArgs,
    /// Accept a snapshot whose checksum is wrong or, in etcd's format, missing
    #[arg(long)]
    skip_hash_check: bool,
    /// Increase the revision by this amount; requires --mark-compacted
    #[arg(long, value_name = "N", default_value = "0", value_parser = count::<i64>)]
    bump_revision: i64,
    /// Mark the increased revision as compacted, which cancels older watches; requires --bump-revision
    #[arg(long)]
    mark_compacted: bool,
    /// Not supported: the log is restored into the data directory; move it afterwards and start with --wal-dir
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<String>,
    #[command(flatten)]
    out: WriteOut,
}

#[derive(Debug, Args)]
struct InspectArgs {
    #[command(flatten)]
    input: InputArgs,
    #[command(flatten)]
    read: ReadArgs,
    #[command(flatten)]
    out: WriteOut,
}

#[derive(Debug, Args)]
struct InputArgs {
    /// What to read, unless --data-dir is set
    path: Option<String>,
    /// Data directory of a stopped member
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
}

#[derive(Debug, Args)]
struct ReadArgs {
    /// Directory for temporary files (default: the system's); a snapshot needs its own size there
    #[arg(long, value_name = "DIR")]
    scratch_dir: Option<String>,
    /// Accept a snapshot whose checksum is wrong or, in etcd's format, missing
    #[arg(long)]
    skip_hash_check: bool,
}

impl InputArgs {
    fn input(&self) -> Result<Input, Exit> {
        match (non_empty(&self.data_dir), &self.path) {
            (Some(dir), None) => Ok(Input::DataDir(dir.into())),
            (None, Some(path)) => Ok(Input::detect(path)),
            (Some(_), Some(path)) => {
                Err(Exit::Usage(format!("unexpected argument {path:?} with --data-dir")))
            }
            (None, None) => Err(usage("specify a data directory (--data-dir) or a snapshot")),
        }
    }

    /// The data directory; `hint` is the error for a snapshot.
    fn data_dir(&self, hint: &str) -> Result<PathBuf, Exit> {
        match self.input()? {
            Input::DataDir(dir) => Ok(dir),
            Input::Snapshot(_) => Err(usage(hint)),
        }
    }
}

impl ReadArgs {
    fn options(&self) -> ReadOptions {
        let scratch_dir = non_empty(&self.scratch_dir).map(PathBuf::from);
        ReadOptions { scratch_dir, checksum: checksum(self.skip_hash_check) }
    }
}

/// The meaning of `--skip-hash-check`.
pub(crate) fn checksum(skip: bool) -> Checksum {
    if skip { Checksum::Ignore } else { Checksum::Compare }
}

fn usage(message: &str) -> Exit {
    Exit::Usage(message.to_owned())
}

/// The command, for parsing, completion and manual pages.
pub(crate) fn command() -> Command {
    Tool::augment_subcommands(Command::new("util"))
        .about("Offline tools for snapshots and for the data directory of a stopped member")
        .override_usage("skiff etcd util <command> [flags]")
        .after_help(EXAMPLES)
}

/// Runs the tool that the arguments name.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    finish("skiff etcd util", parse(command(), &arguments.collect::<Vec<_>>()).and_then(run))
}

fn run(tool: Tool) -> Result<(), Exit> {
    match tool {
        Tool::Status(args) => {
            let status = etcdutl::status(&args.input.input()?, &args.read.options())?;
            args.out.print(&status, &output::key_values(&status)?, &[])
        }
        Tool::Hashkv { inspect, rev } => {
            let hash = etcdutl::hashkv(&inspect.input.input()?, &inspect.read.options(), rev)?;
            let simple = format!("{}, {}, {}\n", hash.hash, hash.hash_revision, hash.compact_revision);
            let columns = [
                ("HASH", "hash"),
                ("HASH REVISION", "hashRevision"),
                ("COMPACT REVISION", "compactRevision"),
            ];
            inspect.out.print(&hash, &simple, &columns)
        }
        Tool::Verify(args) => verify(&args),
        Tool::Defrag(input) => {
            defrag(&input.data_dir("specify the data directory of a member (--data-dir)")?)
        }
        Tool::Dump(Dump::Log { input, from, to, format }) => {
            let dir = input.data_dir("a snapshot contains no log; specify a data directory (--data-dir)")?;
            let format = match format {
                Encoding::Json => LogFormat::Json,
                Encoding::Protobuf => LogFormat::Protobuf,
            };
            let options = DumpLogOptions { from, to: (to > 0).then_some(to), format };
            output::stream(|out| Ok(etcdutl::dump_log(&dir, &options, out)?))
        }
        Tool::Dump(Dump::Keys { input, prefix, rev, history, read }) => {
            let options =
                DumpKeysOptions { prefix: prefix.unwrap_or_default().into(), revision: rev, history };
            output::stream(|out| Ok(etcdutl::dump_keys(&input.input()?, &read.options(), &options, out)?))
        }
        Tool::Snapshot(Snapshot::Status { snapshot, read, out }) => {
            let status = etcdutl::snapshot_status(Path::new(&snapshot), &read.options())?;
            let size = human_bytes(status.total_size);
            let simple = format!("{:x}, {}, {}, {size}\n", status.hash, status.revision, status.total_key);
            let columns = [
                ("HASH", "hash"),
                ("REVISION", "revision"),
                ("TOTAL KEYS", "totalKey"),
                ("TOTAL SIZE", "totalSize"),
            ];
            out.print(&status, &simple, &columns)
        }
        Tool::Snapshot(Snapshot::Restore(args)) => restore(&args),
        Tool::Snapshot(Snapshot::Export { paths, data_dir, read, out }) => {
            let (input, file) = match (non_empty(&data_dir), &paths[..]) {
                (None, [input, file]) => (Input::detect(input), file),
                (Some(dir), [file]) => (Input::DataDir(dir.into()), file),
                (None, _) => {
                    return Err(usage("specify a data directory or a snapshot, and the file to write"));
                }
                (Some(_), _) => return Err(usage("with --data-dir, specify only the file to write")),
            };
            let exported = etcdutl::export(&input, &read.options(), Path::new(file))?;
            let (revision, size) = (exported.revision, human_bytes(exported.size));
            let simple = format!(
                "wrote {file} at revision {revision} ({size}): etcdutl snapshot restore {file} --data-dir ...\n"
            );
            out.print(&exported, &simple, &[])
        }
        Tool::Version => output::print(&crate::etcd::version()),
    }
}

fn verify(args: &InspectArgs) -> Result<(), Exit> {
    let input = args.input.input()?;
    let verification = etcdutl::verify(&input, &args.read.options());
    let (path, error) =
        (input.path().display().to_string(), verification.error.map(|error| error.to_string()));
    let columns = [Column::left(2).gap(2), Column::left(10)];
    let mut simple: String = verification
        .passed
        .iter()
        .map(|check| table::row(&columns, &[&"ok", &check.what, &check.found]))
        .collect();
    if error.is_none() {
        simple.push_str(&format!("{path}: no corruption found\n"));
    }
    let result =
        json!({"path": path, "verified": error.is_none(), "checked": verification.passed, "problem": error});
    args.out.print(&result, &simple, &[])?;
    error.map_or(Ok(()), |error| Err(Exit::Failed(error)))
}

fn defrag(dir: &Path) -> Result<(), Exit> {
    let sizes = etcdutl::defrag(dir, |progress| match progress {
        DefragProgress::Compacting(steps) => eprintln!("removing compacted revisions: step {steps}"),
        DefragProgress::Rewriting(done, total) => eprintln!("rewriting tables: {done} of {total}"),
    })?;
    let (before, after) = (human_bytes(sizes.before), human_bytes(sizes.after));
    output::print(&format!("Finished defragmenting {}: {before} before, {after} now\n", dir.display()))
}

fn restore(args: &RestoreArgs) -> Result<(), Exit> {
    if args.mark_compacted != (args.bump_revision > 0) {
        return Err(usage("--mark-compacted and a --bump-revision above 0 must be used together"));
    }
    if non_empty(&args.wal_dir).is_some() {
        return Err(usage(
            "--wal-dir is not supported here: restore without it, move the files of member/wal, and start with --wal-dir",
        ));
    }
    let restored = etcdutl::restore(&RestoreOptions {
        snapshot: PathBuf::from(&args.snapshot),
        checksum: checksum(args.skip_hash_check),
        member: args.member.node_config(args.data_dir.as_deref().unwrap_or_default()).map_err(Exit::Usage)?,
        bump_revision: args.mark_compacted.then_some(args.bump_revision),
    })?;
    let simple = format!(
        "restored {} at revision {}: member {} of cluster {}\n\
         restore the other members from the same file, then start each with the flags given here\n",
        restored.data_dir, restored.revision, restored.member_id, restored.cluster_id,
    );
    args.out.print(&restored, &simple, &[])
}

#[cfg(test)]
mod tests;
