//! One workload on running servers.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use skiff_benches::report::{Machine, Report};
use skiff_benches::{Access, Gauged, Nodes, Pace, Plan, Workload};

use super::COMMAND;
use super::access::{self, flag};
use crate::cli::flag::Kind;
use crate::cli::value;
use crate::util::arguments::{Arguments, Flag};
use crate::util::{self, Problem, output};

/// Most clients of one run.
const MAX_CLIENTS: i64 = 10_000;
/// Most connections that are made unless more are asked for.
const USUAL_CONNECTIONS: usize = 100;
/// Time before figures count, unless requests are counted.
const WARM_UP: Duration = Duration::from_secs(2);
/// Watches of the workload that is about them.
const WATCHERS: usize = 1000;

pub(super) static THREADS: Flag =
    flag("threads", Kind::Int, "1", "Threads of the clients: no more than the servers here can spare.");

pub(super) static PID: Flag =
    flag("pid", Kind::Int, "0", "The server's process, if it is on this machine: its memory is told too.");

/// The flags, as `--help` lists them.
pub(crate) static FLAGS: &[&Flag] = &[
    &access::ENDPOINTS,
    &flag(
        "clients",
        Kind::List,
        "1",
        "How many ask at the same time, up to 10000; with several numbers (1,10,100) as many runs, one after the \
         other.",
    ),
    &flag("connections", Kind::Int, "0", "Connections they share; 0 for one each, but no more than 100."),
    &flag("duration", Kind::Duration, "10s", "How long a run goes on after its warm-up."),
    &flag("total", Kind::Int, "0", "End a run after so many requests instead."),
    &flag(
        "warm-up",
        Kind::Duration,
        "",
        "Requests due in this time are made, but not counted; 2s unless --total is given.",
    ),
    &flag(
        "rate",
        Kind::Int,
        "0",
        "Requests due in a second, however fast the answers come; 0 to have each client ask when it has its answer.",
    ),
    &flag("think", Kind::Duration, "0s", "With --rate 0: pause of a client after each answer."),
    &flag(
        "value-size",
        Kind::Int,
        "256",
        "Size of a value, in bytes; they are random, no store compresses them.",
    ),
    &flag(
        "keys",
        Kind::Int,
        "10000",
        "Keys that are read, or written again and again; missing ones are made.",
    ),
    &flag("limit", Kind::Int, "500", "Keys in a page of a list; 0 for all in one."),
    &flag(
        "consistency",
        Kind::Choice(&["l", "s"]),
        "l",
        "Reads are linearizable, or serializable: answered by the one server without asking others.",
    ),
    &flag("watchers", Kind::Int, "0", "Watches on all that is written; 1000 if not given with watch."),
    &flag("watch-endpoints", Kind::List, "", "Servers to watch at, if others than those written to."),
    &flag(
        "prefix",
        Kind::Text,
        "bench/",
        "What all keys begin with. They stay: `etcdctl del --prefix bench/`.",
    ),
    &flag(
        "nodes",
        Kind::Int,
        "5000",
        "With nodes: how many, each with 30 pods; a write every 5 s for each, unless --rate is given.",
    ),
    &flag(
        "speed",
        Kind::Int,
        "1",
        "With nodes: their time passes so many times as fast; 24 makes an hour of a day.",
    ),
    &flag(
        "compact",
        Kind::Duration,
        "0s",
        "Compact the whole store this often, as an API server does every 5m; 0 for never.",
    ),
    &PID,
    &flag(
        "data-dir",
        Kind::Text,
        "",
        "The server's data directory, if it is on this machine: its size is told too.",
    ),
    &THREADS,
    &flag("json", Kind::Text, "", "A file for all figures, as JSON."),
    &flag("html", Kind::Text, "", "A file for a page with plots."),
    &access::CACERT,
    &access::CERT,
    &access::KEY,
    &access::SKIP_VERIFY,
    &access::USER,
    &access::PASSWORD,
    &access::DIAL_TIMEOUT,
    &access::COMMAND_TIMEOUT,
];

const SYNOPSIS: &str = "\
Load for any server of the etcd API, with latencies.

Usage:
  skiff bench put [flags]         Write keys, again and again.
  skiff bench create [flags]      Create keys, in transactions as Kubernetes and kine make them.
  skiff bench update [flags]      Change keys, in the same way.
  skiff bench delete [flags]      Create keys and delete them, in the same way.
  skiff bench get [flags]         Read a key.
  skiff bench list [flags]        Read many keys, in pages.
  skiff bench stream [flags]      Read all keys with one RangeStream (etcd 3.7).
  skiff bench watch [flags]       Write, and see how late watchers hear of it.
  skiff bench lease [flags]       Keep leases alive, one for each client.
  skiff bench kubernetes [flags]  What an API server does: 60 % updates, 16 % gets, 10 % creates,
                                  10 % deletes (a create where nothing is left), 4 % lists.
  skiff bench nodes [flags]       What a cluster writes: leases and status of nodes, pods, events.
  skiff bench compare --help      Two servers side by side.
  skiff bench cluster --help      A Kubernetes cluster on paper.

Examples:
  skiff bench put --clients 1,10,100,1000 --json put.json
  skiff bench kubernetes --clients 200 --rate 3000 --watchers 100
  skiff bench nodes --clients 200 --nodes 5000 --compact 5m --duration 1h --pid 1234
  skiff bench get --endpoints https://etcd:2379 --cacert ca.crt --cert c.crt --key c.key

Latency counts from when a request was due. With --rate that is a matter of the clock: where
a server stalls, all requests that should have been made meanwhile are late. Without, each
client asks when it has its answer, and a slow server is asked less: good for the highest
throughput, too kind for latencies.

It writes to the store. Flags of connections and users are etcdctl's, as are the variables
(ETCDCTL_ENDPOINTS, ETCDCTL_USER, ...).
";

/// What `--help` prints.
pub(crate) fn help() -> String {
    format!("{SYNOPSIS}\nFlags:\n{}", util::help::flags(FLAGS))
}

/// Runs a workload with the flags behind its name.
pub(super) fn run(workload: Workload, given: &[String]) -> Result<(), Problem> {
    let arguments = Arguments::parse(given, FLAGS)?;
    if arguments.help() {
        return output::print(&help());
    }
    arguments.no_words()?;
    let access = Arc::new(access::read(&arguments)?);
    let plans = plans(workload, &arguments, &access)?;
    let report = runtime(&arguments)?.block_on(measure(&access, &plans))?;
    let file = |name: &str| Some(arguments.text(name).to_owned()).filter(|path| !path.is_empty());
    if let Some(path) = file("json") {
        write(&path, &json(&report)?)?;
    }
    if let Some(path) = file("html") {
        write(&path, &report.html()?)?;
    }
    output::print(&report.to_string())?;
    match report.runs.iter().all(|run| run.total.requests > 0) {
        true => Ok(()),
        false => Err(Problem::Failed("in one run no request succeeded".to_owned())),
    }
}

/// Threads for the clients alone: more than one cost time in handing work over.
pub(super) fn runtime(arguments: &Arguments) -> Result<tokio::runtime::Runtime, Problem> {
    let threads = arguments.count(THREADS.name)?.clamp(1, 256) as usize;
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = builder.worker_threads(threads).enable_all().build();
    runtime.map_err(|e| Problem::Failed(format!("cannot start threads: {e}")))
}

async fn measure(access: &Arc<Access>, plans: &[Plan]) -> Result<Report, Problem> {
    let mut runs = Vec::new();
    for plan in plans {
        if plans.len() > 1 {
            eprintln!("{COMMAND}: {} with {} clients", plan.workload.name(), plan.clients);
        }
        runs.push(skiff_benches::run(access, plan).await?);
    }
    let workload = plans.first().map_or("", |plan| plan.workload.name()).to_owned();
    let endpoints = access.addresses.iter().map(ToString::to_string).collect();
    Ok(Report { workload, endpoints, machine: Machine::this(), runs })
}

pub(super) fn json(report: &impl serde::Serialize) -> Result<String, Problem> {
    let text = serde_json::to_string_pretty(report);
    text.map(|text| text + "\n").map_err(|e| Problem::Failed(format!("the figures are no JSON: {e}")))
}

pub(super) fn write(path: &str, text: &str) -> Result<(), Problem> {
    std::fs::write(Path::new(path), text).map_err(|e| Problem::Failed(format!("cannot write {path}: {e}")))
}

/// The process that [`PID`] names.
pub(super) fn pid(arguments: &Arguments) -> Result<Option<u32>, Problem> {
    Ok(u32::try_from(arguments.count(PID.name)?).ok().filter(|pid| *pid > 0))
}

/// That of one client.
fn plan(workload: Workload, arguments: &Arguments, access: &Access) -> Result<Plan, Problem> {
    let duration = |name: &str| value::duration(arguments.text(name)).map_err(Problem::Usage);
    let total = Some(arguments.count("total")? as u64).filter(|total| *total > 0);
    let watchers = match arguments.count("watchers")? as usize {
        0 if workload == Workload::Watch => WATCHERS,
        count => count,
    };
    let small = |name| arguments.count(name).map(|count| u32::try_from(count).unwrap_or(u32::MAX));
    let nodes = Nodes { count: small("nodes")?, speed: small("speed")? };
    let data_dir = Some(arguments.text("data-dir")).filter(|dir| !dir.is_empty()).map(Into::into);
    Ok(Plan {
        workload,
        clients: 1,
        connections: 1,
        pace: match arguments.count("rate")? {
            0 if workload == Workload::Nodes => Pace::Open(nodes.rate()),
            0 => Pace::Closed(duration("think")?),
            rate => Pace::Open(rate as f64),
        },
        warm_up: match arguments.text("warm-up") {
            "" if total.is_some() => Duration::ZERO,
            "" => WARM_UP,
            _ => duration("warm-up")?,
        },
        duration: duration("duration")?,
        total,
        value_bytes: arguments.count("value-size")? as usize,
        keys: arguments.count("keys")? as u64,
        limit: arguments.count("limit")? as u64,
        serializable: arguments.text("consistency") == "s",
        watchers,
        watched_at: access::addresses(arguments.text("watch-endpoints"), access.tls.is_some())?,
        prefix: arguments.text("prefix").to_owned(),
        nodes,
        compact: Some(duration("compact")?).filter(|interval| !interval.is_zero()),
        gauged: Gauged { pid: pid(arguments)?, data_dir },
    })
}

/// One for each number of clients.
fn plans(workload: Workload, arguments: &Arguments, access: &Access) -> Result<Vec<Plan>, Problem> {
    let base = plan(workload, arguments, access)?;
    let mut plans = Vec::new();
    for text in value::list(arguments.text("clients")) {
        let clients = value::int(&text).ok().filter(|count| (1..=MAX_CLIENTS).contains(count));
        let clients = clients.ok_or_else(|| {
            Problem::Usage(format!("--clients: {text:?} is no number from 1 to {MAX_CLIENTS}"))
        })?;
        let connections = match arguments.count("connections")? as usize {
            0 => (clients as usize).min(USUAL_CONNECTIONS),
            count => count,
        };
        let plan = Plan { clients: clients as usize, connections, ..base.clone() };
        plan.check().map_err(Problem::Usage)?;
        plans.push(plan);
    }
    match plans.is_empty() {
        true => Err(Problem::Usage("--clients names no number".to_owned())),
        false => Ok(plans),
    }
}
