//! `skiff bench <workload>`: one workload against running servers.

use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Command};
use skiff_benches::report::{Machine, Report};
use skiff_benches::{Access, Gauged, Nodes, Pace, Plan, Workload};

use super::access::{self, ClientArgs};
use super::{COMMAND, PidArg, RunArgs, write_file};
use crate::cli::value;
use crate::util::parse::{count, non_empty};
use crate::util::{Exit, output};

/// Limit for `--clients`.
const MAX_CLIENTS: i64 = 10_000;
/// Limit for the number of connections, unless `--connections` is set.
const DEFAULT_MAX_CONNECTIONS: usize = 100;
/// Default of `--warm-up`, unless `--total` is set.
const DEFAULT_WARM_UP: Duration = Duration::from_secs(2);
/// Default of `--watchers` for the watch workload.
const DEFAULT_WATCHERS: usize = 1000;

const USAGE: &str = "\
skiff bench put [flags]         Overwrite keys.
  skiff bench create [flags]      Create keys, with the transactions that Kubernetes and kine use.
  skiff bench update [flags]      Update keys, with the same kind of transaction.
  skiff bench delete [flags]      Create and delete keys, with the same kind of transaction.
  skiff bench get [flags]         Read one key.
  skiff bench list [flags]        Read many keys, with pagination.
  skiff bench stream [flags]      Read all keys with one RangeStream (etcd 3.7).
  skiff bench watch [flags]       Write keys, and measure watch latency.
  skiff bench lease [flags]       Keep leases alive, one per client.
  skiff bench kubernetes [flags]  The request mix of an API server.
  skiff bench nodes [flags]       The writes of a cluster: node leases and status, pods, events.
  skiff bench compare --help      Two servers side by side.
  skiff bench cluster --help      Any Kubernetes cluster, by its kubeconfig.";

const DETAILS: &str = "\
Examples:
  skiff bench put --clients 1,10,100,1000 --json put.json
  skiff bench kubernetes --clients 200 --rate 3000 --watchers 100
  skiff bench nodes --clients 200 --nodes 5000 --compact 5m --duration 1h --pid 1234
  skiff bench get --endpoints https://etcd:2379 --cacert ca.crt --cert c.crt --key c.key

The kubernetes mix is 60% updates, 16% gets, 10% creates, 10% deletes (a create if nothing
is left to delete) and 4% lists.

Latency is measured from the time a request was scheduled. With --rate (open loop) the
schedule is fixed, so a server stall delays every request scheduled during it. Without
--rate (closed loop) each client waits for its response, so a slow server gets fewer
requests: that finds the maximum throughput but understates latency.

It writes to the store. The connection and user flags are etcdctl's, and so are the
environment variables (ETCDCTL_ENDPOINTS, ETCDCTL_USER, ...).";

#[derive(Debug, Args)]
pub(super) struct LoadArgs {
    /// Concurrent clients, up to 10000; a list (1,10,100) runs once for each number
    #[arg(long, value_name = "LIST", default_value = "1")]
    clients: String,
    /// Connections that the clients share; 0 for one per client, up to 100
    #[arg(long, value_name = "N", default_value = "0", value_parser = count::<usize>)]
    connections: usize,
    /// Duration of a run after its warm-up
    #[arg(long, default_value = "10s", value_parser = value::duration)]
    duration: Duration,
    /// End a run after this many requests instead
    #[arg(long, value_name = "N", default_value = "0", value_parser = count::<u64>)]
    total: u64,
    /// Requests in this initial period are sent but not counted (default: 2s, or none with --total)
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    warm_up: Option<Duration>,
    /// Requests per second, regardless of responses; 0 makes each client wait for its response
    #[arg(long, value_name = "N", default_value = "0", value_parser = count::<u64>)]
    rate: u64,
    /// With --rate 0: how long a client pauses after each response
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = value::duration)]
    think: Duration,
    /// Size of a value in bytes; values are random and do not compress
    #[arg(long, value_name = "N", default_value = "256", value_parser = count::<usize>)]
    value_size: usize,
    /// Number of keys to read or overwrite; missing keys are created
    #[arg(long, value_name = "N", default_value = "10000", value_parser = count::<u64>)]
    keys: u64,
    /// Page size of a list; 0 for no pagination
    #[arg(long, value_name = "N", default_value = "500", value_parser = count::<u64>)]
    limit: u64,
    /// Read consistency: linearizable, or serializable (served by one member alone)
    #[arg(long, value_name = "MODE", default_value = "l", value_parser = ["l", "s"])]
    consistency: String,
    /// Watches on all written keys; 0 means 1000 for the watch workload
    #[arg(long, value_name = "N", default_value = "0", value_parser = count::<usize>)]
    watchers: usize,
    /// Endpoints to watch, if they differ from --endpoints
    #[arg(long, value_name = "LIST")]
    watch_endpoints: Option<String>,
    /// Prefix of all keys. They are left behind, unless --cleanup is set
    #[arg(long, default_value = "bench/")]
    prefix: String,
    /// Afterwards, delete the keys that this run and earlier ones wrote below --prefix; keys with other names stay
    #[arg(long)]
    cleanup: bool,
    /// For the nodes workload: number of nodes, each with 30 pods and, without --rate, one write every 5 s
    #[arg(long, value_name = "N", default_value = "5000", value_parser = count::<u64>)]
    nodes: u64,
    /// For the nodes workload: speed-up of simulated time; 24 simulates a day in an hour
    #[arg(long, value_name = "N", default_value = "1", value_parser = count::<u64>)]
    speed: u64,
    /// Compact the whole store at this interval, as an API server does every 5m; 0 for never
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = value::duration)]
    compact: Duration,
    #[command(flatten)]
    pid: PidArg,
    /// Data directory of the server, if it runs on this machine; its size is reported too
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    #[command(flatten)]
    run: RunArgs,
    /// Write a report with plots to this file
    #[arg(long, value_name = "FILE")]
    html: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) fn command() -> Command {
    LoadArgs::augment_args(Command::new("bench"))
        .about("Measure the throughput and latency of any server of the etcd API")
        .override_usage(USAGE)
        .after_help(DETAILS)
}

pub(super) fn run(workload: Workload, args: &LoadArgs) -> Result<(), Exit> {
    let access = Arc::new(args.client.access()?);
    let plans = plans(workload, args, &access)?;
    let runtime = args.run.runtime()?;
    // Before the run, which a signal may end.
    if workload != Workload::Lease {
        let when = if args.cleanup { "if the run is interrupted" } else { "unless --cleanup is set" };
        eprintln!("{COMMAND}: keys written below {:?} stay in the store {when}", args.prefix);
    }
    let measured = runtime.block_on(measure(&access, &plans)).and_then(|report| print(args, &report));
    let cleaned = if args.cleanup { runtime.block_on(clean_up(&access, &args.prefix)) } else { Ok(()) };
    if let (Err(_), Err(error)) = (&measured, &cleaned) {
        eprintln!("{COMMAND}: {error}");
    }
    measured.and(cleaned.map_err(Exit::Failed))
}

async fn clean_up(access: &Arc<Access>, prefix: &str) -> Result<(), String> {
    let done = skiff_benches::load::clean_up(access, prefix).await;
    let done = done.map_err(|error| format!("cleanup failed, keys may be left below {prefix:?}: {error}"))?;
    eprintln!("{COMMAND}: deleted {} keys below {prefix:?}, left {}", done.deleted, done.left);
    Ok(())
}

fn print(args: &LoadArgs, report: &Report) -> Result<(), Exit> {
    args.run.write_json(report)?;
    if let Some(path) = non_empty(&args.html) {
        write_file(path, &report.html()?)?;
    }
    output::print(&report.to_string())?;
    match report.runs.iter().all(|run| run.total.requests > 0) {
        true => Ok(()),
        false => Err(Exit::Failed("no request succeeded in one of the runs".to_owned())),
    }
}

async fn measure(access: &Arc<Access>, plans: &[Plan]) -> Result<Report, Exit> {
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

/// The plan for a single client.
fn base_plan(workload: Workload, args: &LoadArgs, access: &Access) -> Result<Plan, Exit> {
    let total = (args.total > 0).then_some(args.total);
    let saturate = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
    let nodes = Nodes { count: saturate(args.nodes), speed: saturate(args.speed) };
    Ok(Plan {
        workload,
        clients: 1,
        connections: 1,
        pace: match args.rate {
            0 if workload == Workload::Nodes => Pace::Open(nodes.rate()),
            0 => Pace::Closed(args.think),
            rate => Pace::Open(rate as f64),
        },
        warm_up: args.warm_up.unwrap_or(if total.is_some() { Duration::ZERO } else { DEFAULT_WARM_UP }),
        duration: args.duration,
        total,
        value_bytes: args.value_size,
        keys: args.keys,
        limit: args.limit,
        serializable: args.consistency == "s",
        watchers: match args.watchers {
            0 if workload == Workload::Watch => DEFAULT_WATCHERS,
            count => count,
        },
        watched_at: access::addresses(
            args.watch_endpoints.as_deref().unwrap_or_default(),
            access.tls.is_some(),
        )?,
        prefix: args.prefix.clone(),
        nodes,
        compact: Some(args.compact).filter(|interval| !interval.is_zero()),
        gauged: Gauged { pid: args.pid.get(), data_dir: non_empty(&args.data_dir).map(Into::into) },
    })
}

/// One plan for each number in `--clients`.
fn plans(workload: Workload, args: &LoadArgs, access: &Access) -> Result<Vec<Plan>, Exit> {
    let base = base_plan(workload, args, access)?;
    let mut plans = Vec::new();
    for text in value::list(&args.clients) {
        let clients = value::int(&text).ok().filter(|count| (1..=MAX_CLIENTS).contains(count));
        let clients = clients.ok_or_else(|| {
            Exit::Usage(format!("--clients: {text:?} is not a number from 1 to {MAX_CLIENTS}"))
        })? as usize;
        let connections = match args.connections {
            0 => clients.min(DEFAULT_MAX_CONNECTIONS),
            count => count,
        };
        let plan = Plan { clients, connections, ..base.clone() };
        plan.check().map_err(Exit::Usage)?;
        plans.push(plan);
    }
    match plans.is_empty() {
        true => Err(Exit::Usage("--clients is empty".to_owned())),
        false => Ok(plans),
    }
}
