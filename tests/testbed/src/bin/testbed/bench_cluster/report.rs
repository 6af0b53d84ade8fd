//! The rounds as a Markdown table.

use super::Flags;
use super::bench::ControlPlane;
use super::one_node::OneNode;

pub(super) struct Round {
    pub(super) skiff: ControlPlane,
    pub(super) upstream: ControlPlane,
    pub(super) one_node: Option<OneNode>,
}

/// The lowest, the median and the highest of at least one value.
fn spread(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut sorted: Vec<f64> = values.collect();
    sorted.sort_by(f64::total_cmp);
    let last = sorted.len() - 1;
    [sorted[0], sorted[last / 2].midpoint(sorted[last.div_ceil(2)]), sorted[last]]
}

pub(super) fn print(flags: &Flags, versions: &str, rounds: &[Round]) {
    let Flags { pods, nodes, clients, .. } = flags;
    let cpus = std::thread::available_parallelism().map_or(0, usize::from);
    println!("{cpus} CPUs, {pods} pods, {nodes} fake nodes, {clients} clients; upstream is {versions}.");
    println!("Medians of {} rounds, with the lowest and the highest.\n", rounds.len());
    println!("| | Skiff | upstream | Skiff / upstream |\n|---|--:|--:|--:|");
    let cell = |values: &mut dyn Iterator<Item = f64>, digits: usize| {
        let [lowest, median, highest] = spread(values);
        format!("{median:.digits$} ({lowest:.digits$}-{highest:.digits$})")
    };

    let row = |name: &str, of: fn(&ControlPlane) -> f64| {
        let skiff = cell(&mut rounds.iter().map(|round| of(&round.skiff)), 0);
        let upstream = cell(&mut rounds.iter().map(|round| of(&round.upstream)), 0);
        let ratio = cell(&mut rounds.iter().map(|round| of(&round.skiff) / of(&round.upstream)), 2);
        println!("| {name} | {skiff} | {upstream} | {ratio} |");
    };
    row("pod creations a second", |run| run.creations);
    row("pod patches a second", |run| run.patches);
    if flags.status_updates {
        row("pod status updates a second", |run| run.status_updates.expect("they were measured"));
    }
    row("pod gets a second", |run| run.gets);
    row("a Deployment's pods created and bound, a second", |run| run.replicas);
    row("idle control plane, MiB", |run| run.idle_mib);
    row("of that anonymous, MiB", |run| run.idle_anonymous_mib);
    row(&format!("after {} pods, MiB", 2 * pods), |run| run.end_mib);

    if flags.control_plane_only {
        return;
    }
    let row = |name: &str, digits: usize, of: fn(&OneNode) -> f64| {
        let mut values = rounds.iter().filter_map(|round| round.one_node.as_ref()).map(of);
        println!("| {name} | {} | | |", cell(&mut values, digits));
    };
    row("idle one-node cluster, Skiff's process, MiB", 0, |run| run.idle_mib);
    row("idle one-node cluster, % of a core", 2, |run| run.idle_cpu_percent);
    row("first start to a running pod, s", 1, |run| run.first_pod_seconds);
    row("a pod's creation to Running, ms", 0, |run| run.pod_start_ms);
}
