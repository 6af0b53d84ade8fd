//! Runs `skiff bench cluster` on the host of a cluster, and reads its JSON.

use serde::Deserialize;
use skiff_test_support::hosts::done;
use skiff_testbed::measure::memory;
use skiff_testbed::{BUSYBOX, Host};

use super::Flags;

const JSON: &str = "/run/bench-cluster.json";

/// One run against one control plane. Rates are per second.
#[derive(Debug)]
pub(super) struct ControlPlane {
    pub(super) creations: f64,
    pub(super) patches: f64,
    pub(super) status_updates: Option<f64>,
    pub(super) gets: f64,
    /// A Deployment's pods, created and bound.
    pub(super) replicas: f64,
    pub(super) idle_mib: f64,
    pub(super) idle_anonymous_mib: f64,
    pub(super) end_mib: f64,
}

#[derive(Deserialize)]
struct Results {
    figures: Vec<Figure>,
    operations: Vec<Operation>,
}

#[derive(Deserialize)]
struct Figure {
    what: String,
    value: f64,
}

#[derive(Deserialize)]
struct Operation {
    operation: String,
    per_second: f64,
    latency_us: Latency,
}

#[derive(Deserialize)]
struct Latency {
    p50: f64,
}

impl Results {
    fn figure(&self, what: &str) -> f64 {
        self.figures.iter().find(|figure| figure.what == what).expect(what).value
    }

    fn operation(&self, name: &str) -> &Operation {
        self.operations.iter().find(|figures| figures.operation == name).expect(name)
    }
}

fn run(flags: &Flags, host: &Host, kubeconfig: &str, arguments: &str) -> Results {
    let mut command = host.command(&flags.skiff);
    command.args([
        "bench",
        "cluster",
        "--kubeconfig",
        kubeconfig,
        "--json",
        JSON,
        "--pending=0",
        "--watchers=0",
    ]);
    command.args(flags.protobuf.then_some("--protobuf"));
    command.args(flags.status_updates.then_some("--status-updates"));
    done(command.args(arguments.split(' '))).unwrap_or_else(|error| panic!("{error}"));
    serde_json::from_str(&host.read(JSON).expect("the results")).expect("the results are JSON")
}

/// `pids` are the control plane's processes on the host.
pub(super) fn control_plane(flags: &Flags, host: &Host, kubeconfig: &str, pids: &[u32]) -> ControlPlane {
    let Flags { pods, nodes, clients, .. } = flags;
    let idle_anonymous_mib: f64 = pids.iter().map(|pid| memory(host, *pid).anonymous_mib).sum();
    let pids = pids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
    let arguments =
        format!("--pods={pods} --replicas={pods} --nodes={nodes} --clients={clients} --pid={pids}");
    let results = run(flags, host, kubeconfig, &arguments);
    let rate = |name| results.operation(name).per_second;
    ControlPlane {
        creations: rate("create"),
        patches: rate("patch"),
        status_updates: flags.status_updates.then(|| rate("status")),
        gets: rate("get"),
        replicas: rate("replica"),
        idle_mib: results.figure("memory at the beginning"),
        idle_anonymous_mib,
        end_mib: results.figure("memory at the end"),
    }
}

/// The median time from a pod's create request until it is Running.
pub(super) fn pod_start_ms(flags: &Flags, host: &Host, kubeconfig: &str) -> f64 {
    let results = run(flags, host, kubeconfig, &format!("--nodes=0 --pods=0 --image={BUSYBOX}"));
    results.operation("start").latency_us.p50 / 1e3
}
