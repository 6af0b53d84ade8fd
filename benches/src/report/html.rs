//! A report as one page that needs nothing else.

use super::plot::{Axis, Line, Plot};
use super::{Figures, Latency, Moment, Report, Run};
use crate::load::Footprint;

const STYLE: &str = "body{font:15px sans-serif;max-width:1000px;margin:2em auto;padding:0 1em}\
                     pre{overflow-x:auto;background:#f6f6f6;padding:1em}svg{max-width:100%;height:auto}";

const CLIENTS: Axis<'_> = Axis { title: "clients", logarithmic: true };
const RATE: Axis<'_> = Axis { title: "requests per second", logarithmic: false };
const PART: Axis<'_> = Axis { title: "fraction of responses", logarithmic: false };
const LATENCY: Axis<'_> = Axis { title: "latency in microseconds", logarithmic: true };
const MIB: Axis<'_> = Axis { title: "MiB", logarithmic: false };
const SECONDS: Axis<'_> = Axis { title: "seconds", logarithmic: false };

impl Report {
    /// The page.
    ///
    /// # Errors
    /// When a plot cannot be drawn.
    pub fn html(&self) -> Result<String, String> {
        let mut plots = Vec::new();
        if self.runs.len() > 1 {
            plots.push(self.throughput());
        }
        plots.push(self.distribution());
        plots.extend(self.runs.iter().map(over_time));
        plots.extend(self.runs.iter().filter(|run| !run.footprint.is_empty()).map(growth));
        page(&self.workload, &self.to_string(), &plots)
    }

    fn throughput(&self) -> Plot<'_> {
        let points = self.runs.iter().map(|run| (run.clients as f64, run.total.per_second)).collect();
        let lines = vec![(self.workload.clone(), points)];
        Plot { title: "Throughput by client count", x: CLIENTS, y: RATE, lines }
    }

    /// Of each run; of each operation where there is one run.
    fn distribution(&self) -> Plot<'_> {
        let line = |name: String, figures: &Figures| (name, figures.distribution.clone());
        let lines: Vec<Line> = match &self.runs[..] {
            [run] => run.operations.iter().map(|one| line(one.operation.clone(), one)).collect(),
            runs => runs.iter().map(|run| line(clients(run), &run.total)).collect(),
        };
        Plot { title: "Latency distribution", x: LATENCY, y: PART, lines }
    }
}

/// The page of operations that ran one after the other. `memory` is in MiB by second.
///
/// # Errors
/// When a plot cannot be drawn.
pub(crate) fn steps_page(
    workload: &str,
    table: &str,
    steps: &[Figures],
    memory: &[(f64, f64)],
) -> Result<String, String> {
    let distributions = steps.iter().map(|step| (step.operation.clone(), step.distribution.clone()));
    let mut plots =
        vec![Plot { title: "Latency distribution", x: LATENCY, y: PART, lines: distributions.collect() }];
    let lines = |of: fn(&Moment) -> f64| -> Vec<Line> {
        let line = |step: &Figures| step.over_time.iter().map(|moment| (moment.second, of(moment))).collect();
        // One point makes no line.
        let steps = steps.iter().filter(|step| step.over_time.len() > 1);
        steps.map(|step| (step.operation.clone(), line(step))).collect()
    };
    let (rates, p99) = (lines(|at| at.per_second), lines(|at| at.latency_us.p99));
    if !rates.is_empty() {
        plots.push(Plot {
            title: "Throughput since the start of each step",
            x: SECONDS,
            y: RATE,
            lines: rates,
        });
        plots.push(Plot {
            title: "p99 latency since the start of each step",
            x: SECONDS,
            y: LATENCY,
            lines: p99,
        });
    }
    if !memory.is_empty() {
        let lines = vec![("resident memory".to_owned(), memory.to_vec())];
        plots.push(Plot { title: "Server memory over time", x: SECONDS, y: MIB, lines });
    }
    page(workload, table, &plots)
}

fn page(workload: &str, table: &str, plots: &[Plot<'_>]) -> Result<String, String> {
    let plots = plots.iter().map(Plot::svg).collect::<Result<Vec<_>, _>>()?.concat();
    let title = escaped(&format!("skiff bench {workload}"));
    let table = escaped(table);
    Ok(format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>{title}</title>\
             <style>{STYLE}</style><h1>{title}</h1><pre>{table}</pre>{plots}</html>\n"
    ))
}

fn clients(run: &Run) -> String {
    format!("{} clients", run.clients)
}

fn over_time(run: &Run) -> Plot<'_> {
    let line = |name: &str, of: fn(&Latency) -> f64| {
        let points = run.total.over_time.iter().map(|moment| (moment.second, of(&moment.latency_us)));
        (format!("{name}, {}", clients(run)), points.collect())
    };
    let lines = vec![line("p50", |at| at.p50), line("p99", |at| at.p99), line("max", |at| at.max)];
    Plot { title: "Latency over time", x: SECONDS, y: LATENCY, lines }
}

fn growth(run: &Run) -> Plot<'_> {
    let line = |name: &str, of: fn(&Footprint) -> Option<f64>| -> Line {
        let points = run.footprint.iter().filter_map(|point| Some((point.second, of(point)?)));
        (format!("{name}, {}", clients(run)), points.collect())
    };
    let mut lines = vec![line("memory", |at| at.memory_mib), line("disk", |at| at.disk_mib)];
    lines.retain(|(_, points)| !points.is_empty());
    Plot { title: "Server resource usage over time", x: SECONDS, y: MIB, lines }
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
