//! When each server took no writes, in a run whose database fails over.

use super::page::escape;
use super::timeline::{Lane, lanes};
use crate::failover::{self, ASYNCHRONOUS, REPLICATED};
use crate::history::{Fault, History};

/// The shortest time without a write that is drawn, in nanoseconds.
const SHORTEST: u64 = 1_000_000_000;

/// The plot and its figures; nothing for a run without probes.
pub(super) fn section(history: &History, time: u64) -> String {
    if failover::probes(history).next().is_none() {
        return String::new();
    }
    let mut rows: Vec<Lane> = Vec::new();
    let mut faults = history.faults.clone();
    faults.retain(|fault| fault.kind != ASYNCHRONOUS && fault.kind != REPLICATED);
    faults.sort_by_key(|fault| fault.start);
    for fault in &faults {
        match rows.iter_mut().find(|row| row.label == fault.kind) {
            Some(row) => row.bars.push(fault.clone()),
            None => rows.push(Lane { label: fault.kind.clone(), class: "fault", bars: vec![fault.clone()] }),
        }
    }
    for (server, name) in (0..).zip(&history.run.clients) {
        let gaps = failover::gaps(history, server).into_iter().filter(|gap| gap.end - gap.start >= SHORTEST);
        let bars = gaps.map(|gap| Fault {
            kind: "no writes on".into(),
            detail: name.clone(),
            start: gap.start,
            end: gap.end,
        });
        rows.push(Lane { label: format!("no writes on {name}"), class: "outage", bars: bars.collect() });
    }
    let mut text = format!(
        "<h2>Outages</h2>{}<table><thead><tr><th>fault</th><th>from the</th>\
         <th class=\"number\">until every live server has written</th></tr></thead>",
        lanes(time, &faults, &rows)
    );
    for outage in failover::outages(history) {
        let seconds = outage.seconds.map_or("never".to_owned(), |seconds| format!("{seconds:.1} s"));
        let (nemesis, after) = (escape(&outage.nemesis), outage.after);
        text += &format!("<tr><td>{nemesis}</td><td>{after}</td><td class=\"number\">{seconds}</td></tr>");
    }
    text + "</table>"
}
