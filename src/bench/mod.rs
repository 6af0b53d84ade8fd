//! `skiff bench`: the command lines of the crate `skiff-benches`.
//!
//! Upstream: etcd's `tools/benchmark`; `cluster` is similar to Kubernetes' kubemark.
//!
//! * `access`: endpoints, TLS and credentials, with etcdctl's flags.
//! * `load`: one workload against running servers.
//! * `cluster`: any Kubernetes cluster; `target`: which one, by kubeconfig or by etcdctl's flags.
//! * `compare`: two servers that it starts itself.

mod access;
mod cluster;
mod compare;
mod load;
mod target;

use std::process::ExitCode;

use clap::{Args, Command};
use skiff_benches::Workload;

use crate::util::parse::{self, count, non_empty};
use crate::util::{self, Exit};

const COMMAND: &str = "skiff bench";
const MAX_THREADS: usize = 256;

// The flags of every benchmark.
#[derive(Debug, Args)]
struct RunArgs {
    /// Write all results to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<String>,
    /// Client threads; leave enough cores for servers on the same machine
    #[arg(long, value_name = "N", default_value = "1", value_parser = count::<usize>)]
    threads: usize,
}

impl RunArgs {
    /// The clients' runtime. A single thread avoids the cost of handing tasks between threads.
    fn runtime(&self) -> Result<tokio::runtime::Runtime, Exit> {
        let threads = self.threads.clamp(1, MAX_THREADS);
        let mut builder = match threads {
            1 => tokio::runtime::Builder::new_current_thread(),
            _ => tokio::runtime::Builder::new_multi_thread(),
        };
        let runtime = builder.worker_threads(threads).enable_all().build();
        runtime.map_err(|e| Exit::Failed(format!("failed to start threads: {e}")))
    }

    /// Writes the file of `--json`, if it is set.
    fn write_json(&self, results: &impl serde::Serialize) -> Result<(), Exit> {
        let Some(path) = non_empty(&self.json) else { return Ok(()) };
        let text = serde_json::to_string_pretty(results);
        write_file(path, &(text.map_err(|e| format!("failed to encode the results as JSON: {e}"))? + "\n"))
    }
}

#[derive(Debug, Args)]
struct PidArg {
    /// PID of the server, if it runs on this machine; its memory use is reported too
    #[arg(long, value_name = "N", default_value = "0", value_parser = count::<u64>)]
    pid: u64,
}

impl PidArg {
    fn get(&self) -> Option<u32> {
        u32::try_from(self.pid).ok().filter(|pid| *pid > 0)
    }
}

fn write_file(path: &str, text: &str) -> Result<(), Exit> {
    std::fs::write(path, text).map_err(|e| Exit::Failed(format!("failed to write {path}: {e}")))
}

/// The commands for completion and manual pages: `skiff bench` itself, `compare` and `cluster`.
pub(crate) fn commands() -> (Command, [Command; 2]) {
    (load::command(), [compare::command(), cluster::command()])
}

/// Runs `skiff bench`.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    util::finish(COMMAND, run(&arguments.collect::<Vec<_>>()))
}

fn run(arguments: &[String]) -> Result<(), Exit> {
    let Some((name, rest)) = arguments.split_first() else {
        return Err(Exit::Usage(format!("missing workload\n\n{}", parse::help(load::command()))));
    };
    if let Some((_, workload)) = Workload::ALL.iter().find(|(known, _)| known == name) {
        return load::run(*workload, &parse::parse(load::command(), rest)?);
    }
    match name.as_str() {
        "compare" => compare::run(&parse::parse(compare::command(), rest)?),
        "cluster" => cluster::run(&parse::parse(cluster::command(), rest)?),
        name if parse::is_help(name) => Err(Exit::Help(parse::help(load::command()))),
        name => {
            let names = Workload::ALL.iter().map(|(known, _)| *known).chain(["compare", "cluster"]);
            Err(Exit::Usage(format!("unknown workload {name:?}{}", parse::suggestion(name, names))))
        }
    }
}
