//! The report of a run on a whole cluster: the verdicts, and a plot of each outage.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde_json::{Value, json};

use super::page::{escape, head};
use super::timeline::{Lane, lanes};
use super::{PAGE, SUMMARY};
use crate::cluster::check::Verdict;
use crate::cluster::history::{History, SECOND, Time, seconds};
use crate::cluster::outage::{self, Signal};
use crate::history::Fault as Bar;

/// A run on a cluster, and what was found in it.
#[derive(Clone, Copy, Debug)]
pub struct ClusterReport<'r> {
    /// What happened.
    pub history: &'r History,
    /// What the checkers say of it.
    pub verdicts: &'r [Verdict],
}

impl ClusterReport<'_> {
    /// Why the run did not pass; nothing if it did.
    pub fn problems(&self) -> Vec<String> {
        let anomalies = self.verdicts.iter().flat_map(|verdict| &verdict.anomalies);
        let found: Vec<String> = anomalies.chain(&self.history.failures).cloned().collect();
        // A run that has failed ends early, which explains what its history lacks.
        if !found.is_empty() {
            return found;
        }
        let missing = self.verdicts.iter().flat_map(|verdict| &verdict.missing);
        missing.map(|evidence| format!("the history lacks {evidence}")).collect()
    }

    /// The page.
    pub fn html(&self) -> String {
        let (history, problems) = (self.history, self.problems());
        let (class, verdict) =
            if problems.is_empty() { ("well", "No anomalies found") } else { ("wrong", "Check failed") };
        let mut page = head(class, verdict, &escape(&history.title));
        page += &format!("<p>To reproduce: <code>{}</code></p><ul>", escape(&history.replay));
        page.extend(problems.iter().map(|problem| format!("<li>{}</li>", escape(problem))));
        page += "</ul><table><thead><tr><th>checker</th><th>checked</th><th>anomalies</th></tr></thead>";
        for verdict in self.verdicts {
            let class = if verdict.holds() { "well" } else { "wrong" };
            let Verdict { checker, checked, found, .. } = verdict;
            page +=
                &format!("<tr><td class=\"{class}\">{checker}</td><td>{checked}</td><td>{found}</td></tr>");
        }
        page += "</table><h2>Timeline</h2><p>Shaded: a fault. Red: no success for more than three times the usual \
                 interval; the label has the longest gap. Blue: a pod's process on a host.</p>";
        let signals = outage::signals(history);
        page += &plot(history, &signals, 0, history.end);
        page += "<h2>Outages</h2><p>Each from its fault until the cluster is whole again.</p>";
        for fault in &history.faults {
            let (kind, detail) = (escape(&fault.kind), escape(&fault.detail));
            page += &format!("<h4>{kind} at {:.1} s: {detail}</h4>", seconds(fault.start));
            page += &plot(history, &signals, fault.start, fault.recovered);
        }
        page + "</body></html>\n"
    }

    /// The summary, as JSON.
    pub fn summary(&self) -> Value {
        let signals = outage::signals(self.history);
        let faults = self.history.faults.iter().map(|fault| {
            let outages =
                signals.iter().map(|(signal, at)| (signal.to_string(), seconds(outage::longest(at, fault))));
            json!({
                "kind": fault.kind,
                "detail": fault.detail,
                "seconds": seconds(fault.end.saturating_sub(fault.start)),
                "outage_seconds": outages.collect::<BTreeMap<_, _>>(),
            })
        });
        json!({
            "passed": self.problems().is_empty(),
            "replay": self.history.replay,
            "verdicts": self.verdicts,
            "failures": self.history.failures,
            "faults": faults.collect::<Vec<_>>(),
        })
    }

    /// Writes both into a directory.
    ///
    /// # Errors
    /// Those of the files.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        std::fs::write(dir.join(PAGE), self.html())?;
        std::fs::write(dir.join(SUMMARY), format!("{:#}\n", self.summary()))
    }
}

/// Draws a part of the history, with times counted from its beginning.
fn plot(history: &History, signals: &BTreeMap<Signal, Vec<Time>>, from: Time, to: Time) -> String {
    let bar = |kind: &str, (start, end): (Time, Time)| {
        (start < to && end > from).then(|| Bar {
            kind: kind.to_owned(),
            detail: String::new(),
            start: start.saturating_sub(from),
            end: end.min(to).saturating_sub(from),
        })
    };
    let mut rows = Vec::new();
    for (signal, successes) in signals {
        let gaps = || outage::gaps(successes, from, to);
        let longest = gaps().map(|(start, end)| end - start).max().unwrap_or(0);
        let threshold = usual_interval(successes).saturating_mul(3).max(SECOND / 2);
        let bars = gaps().filter(|(start, end)| end - start > threshold).filter_map(|gap| bar("outage", gap));
        rows.push(Lane {
            label: format!("{signal}: {:.1} s", seconds(longest)),
            class: "outage",
            bars: bars.collect(),
        });
    }
    for (name, node) in &history.nodes {
        let bars: Vec<_> =
            node.not_ready(history.end).into_iter().filter_map(|span| bar("NotReady", span)).collect();
        if !bars.is_empty() {
            rows.push(Lane { label: format!("{name} NotReady"), class: "open", bars });
        }
    }
    let mut pods: BTreeMap<String, Vec<Bar>> = BTreeMap::new();
    for container in &history.containers {
        if let Some(bar) = bar("running", (container.first_seen, container.last_seen)) {
            pods.entry(format!("{} on {}", container.pod, container.node)).or_default().push(bar);
        }
    }
    rows.extend(pods.into_iter().map(|(label, bars)| Lane { label, class: "ok", bars }));
    let faults: Vec<_> =
        history.faults.iter().filter_map(|fault| bar(&fault.kind, (fault.start, fault.end))).collect();
    lanes(to.saturating_sub(from), &faults, &rows)
}

/// The median time between two successes.
fn usual_interval(successes: &[Time]) -> Time {
    let mut intervals: Vec<Time> = successes.windows(2).map(|pair| pair[1] - pair[0]).collect();
    intervals.sort_unstable();
    intervals.get(intervals.len() / 2).copied().unwrap_or(0)
}
