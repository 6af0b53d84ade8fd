//! A Kubernetes cluster on paper.

use skiff_benches::cluster::{Size, run as fill};

use super::access::{self, flag};
use super::load::{PID, THREADS, json, pid, runtime, write};
use crate::cli::flag::Kind;
use crate::util::arguments::{Arguments, Flag};
use crate::util::{self, Problem, output};

const COMMAND: &str = "skiff bench cluster";

/// The flags, as `--help` lists them.
pub(crate) static FLAGS: &[&Flag] = &[
    &access::ENDPOINTS,
    &flag("nodes", Kind::Int, "100", "Nodes; each says every 10 s that it is well."),
    &flag("pods", Kind::Int, "3000", "Pods that have a node."),
    &flag("pending", Kind::Int, "1000", "Pods that the scheduler has to find a node for."),
    &flag("watchers", Kind::Int, "100", "Watches on all pods."),
    &flag("clients", Kind::Int, "50", "How many write at the same time."),
    &PID,
    &flag("json", Kind::Text, "", "A file for all figures, as JSON."),
    &THREADS,
    &access::CACERT,
    &access::CERT,
    &access::KEY,
    &access::SKIP_VERIFY,
    &access::DIAL_TIMEOUT,
];

const SYNOPSIS: &str = "\
Fills a Kubernetes API server with a cluster on paper, and measures the control plane.

Usage:
  skiff bench cluster --endpoints https://server:6443 --cacert server-ca.crt \\
      --cert client-admin.crt --key client-admin.key [flags]

It makes nodes that only say they are well, and pods on them; lists and watches these; makes
pods that the scheduler has to place; and removes it all. Nothing runs. What it makes is in
the namespace skiff-bench, and nodes called bench-0 and so on: they stay if it is interrupted.

Use a cluster without users: other nodes would get some of its pods.
";

/// What `--help` prints.
pub(crate) fn help() -> String {
    format!("{SYNOPSIS}\nFlags:\n{}", util::help::flags(FLAGS))
}

/// Runs the command with the flags behind its name.
pub(super) fn run(given: &[String]) -> Result<(), Problem> {
    let arguments = Arguments::parse(given, FLAGS)?;
    if arguments.help() {
        return output::print(&help());
    }
    arguments.no_words()?;
    let access = access::servers(&arguments)?;
    let count = |name: &str| arguments.count(name).map(|count| count as usize);
    let size = Size {
        nodes: count("nodes")?,
        pods: count("pods")?,
        pending: count("pending")?,
        watchers: count("watchers")?,
        clients: count("clients")?,
        pid: pid(&arguments)?,
    };
    if size.nodes == 0 && size.pods + size.pending > 0 {
        return Err(Problem::Usage("--nodes must be at least 1 where there are pods".to_owned()));
    }
    let work = fill(&access, &size, |what| eprintln!("{COMMAND}: {what}"));
    let cluster = runtime(&arguments)?.block_on(work)?;
    if !arguments.text("json").is_empty() {
        write(arguments.text("json"), &json(&cluster)?)?;
    }
    output::print(&cluster.to_string())
}
