//! The samples of a run, and their tables.

use std::time::Duration;

use skiff_testbed::measure::Memory;

use super::machine::Usage;

pub(super) struct Sample {
    /// Since the churn began.
    pub(super) at: Duration,
    pub(super) node: Usage,
    pub(super) skiff: Memory,
}

type Figure = fn(&Sample) -> f64;

const SKIFF_ANONYMOUS: Figure = |sample| sample.skiff.anonymous_mib;
const FIGURES: [(&str, Figure); 5] = [
    ("node: usage", |sample| sample.node.total_mib),
    ("node: working set", |sample| sample.node.working_set_mib),
    ("node: anonymous", |sample| sample.node.anonymous_mib),
    ("Skiff: resident", |sample| sample.skiff.rss_mib),
    ("Skiff: anonymous", SKIFF_ANONYMOUS),
];

impl Sample {
    pub(super) fn line(&self) -> String {
        let figures = FIGURES.map(|(name, figure)| format!("{name} {:.0}", figure(self)));
        format!("{:3} min, MiB: {}", self.at.as_secs() / 60, figures.join(", "))
    }
}

/// The least-squares slope of a figure, in MiB an hour; none with fewer than two samples.
fn slope(samples: &[Sample], figure: Figure) -> Option<f64> {
    let hours = |sample: &Sample| sample.at.as_secs_f64() / 3600.0;
    let mean = samples.iter().map(hours).sum::<f64>() / samples.len() as f64;
    let covariance: f64 = samples.iter().map(|sample| (hours(sample) - mean) * figure(sample)).sum();
    let variance: f64 = samples.iter().map(|sample| (hours(sample) - mean).powi(2)).sum();
    (variance > 0.0).then(|| covariance / variance)
}

fn median(samples: &[Sample], figure: Figure) -> Option<f64> {
    let mut values: Vec<f64> = samples.iter().map(figure).collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

/// Prints each figure's median in each quarter of the run, its maximum, and its slope after the warm-up.
pub(super) fn print_memory(samples: &[Sample], warm_up: Duration) {
    let warm = &samples[samples.partition_point(|sample| sample.at < warm_up)..];
    let cell = |value: Option<f64>| value.map_or("-".to_owned(), |value| format!("{value:.1}"));
    println!("| MiB | 1st quarter | 2nd | 3rd | 4th | most | slope an hour |\n|---|--:|--:|--:|--:|--:|--:|");
    for (name, figure) in FIGURES {
        let quarter = |n: usize| &samples[samples.len() * n / 4..samples.len() * (n + 1) / 4];
        let medians = [0, 1, 2, 3].map(|n| cell(median(quarter(n), figure))).join(" | ");
        let most = samples.iter().map(figure).reduce(f64::max);
        println!("| {name} | {medians} | {} | {} |", cell(most), cell(slope(warm, figure)));
    }
    println!(
        "\nSlope of Skiff's anonymous memory after {} s of warm-up: {} MiB an hour.\n",
        warm_up.as_secs(),
        cell(slope(warm, SKIFF_ANONYMOUS))
    );
}
