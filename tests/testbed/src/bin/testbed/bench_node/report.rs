//! The figures, as JSON and as a table.

use std::fmt;

use serde::Serialize;
use skiff_testbed::measure::{Latency, Memory};

#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) cpus: usize,
    pub(super) skiff: Agent,
    pub(super) kubelet: Option<Agent>,
    pub(super) cri_start: Latency,
    pub(super) density: Option<Density>,
}

#[derive(Debug, Serialize)]
pub(super) struct Agent {
    pub(super) idle: Idle,
    /// From the request that creates a pod to the watch event that shows it Running.
    pub(super) start: Latency,
}

#[derive(Debug, Serialize)]
pub(super) struct Idle {
    pub(super) pods: usize,
    pub(super) seconds: f64,
    /// The most that any sample showed.
    pub(super) memory: Memory,
    /// Of one core.
    pub(super) cpu_percent: f64,
    /// What containerd took meanwhile, part of it to answer the agent.
    pub(super) containerd_cpu_percent: f64,
}

#[derive(Debug, Serialize)]
pub(super) struct Density {
    pub(super) pods: usize,
    pub(super) seconds: f64,
    pub(super) memory: Memory,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| on {} CPUs | skiff agent | kubelet | CRI alone |\n|---|--:|--:|--:|", self.cpus)?;
        let mut row = |name: &str, digits: usize, figure: &dyn Fn(&Agent) -> f64, cri: Option<f64>| {
            let cell =
                |value: Option<f64>| value.map(|value| format!("{value:.digits$}")).unwrap_or_default();
            let cells = [Some(figure(&self.skiff)), self.kubelet.as_ref().map(figure), cri].map(cell);
            writeln!(f, "| {name} | {} |", cells.join(" | "))
        };
        let (idle, cri) = (format!("idle with {} pods", self.skiff.idle.pods), &self.cri_start);
        row(&format!("{idle}: RSS, MiB"), 1, &|agent| agent.idle.memory.rss_mib, None)?;
        row("of that anonymous, MiB", 1, &|agent| agent.idle.memory.anonymous_mib, None)?;
        row(&format!("{idle}: CPU, % of a core"), 2, &|agent| agent.idle.cpu_percent, None)?;
        row("containerd's CPU meanwhile, %", 2, &|agent| agent.idle.containerd_cpu_percent, None)?;
        row("create to Running: median, ms", 0, &|agent| agent.start.median_ms, Some(cri.median_ms))?;
        row("create to Running: p90, ms", 0, &|agent| agent.start.p90_ms, Some(cri.p90_ms))?;
        row("median above CRI alone, ms", 0, &|agent| agent.start.median_ms - cri.median_ms, None)?;
        if let Some(Density { pods, seconds, memory }) = &self.density {
            writeln!(f, "| until {pods} pods run, s | {seconds:.1} | | |")?;
            writeln!(f, "| RSS then, MiB | {:.1} | | |", memory.rss_mib)?;
            writeln!(f, "| of that anonymous, MiB | {:.1} | | |", memory.anonymous_mib)?;
        }
        Ok(())
    }
}
