//! Faults, throughput and latency, one below the other over the same time.

use super::CHARACTER;
use super::page::escape;
use super::series::{Part, Series};
use crate::history::{Fault, History};

const WIDTH: f64 = 960.0;
/// Room left of the plots, unless a fault's name needs more; right of them, for half a label of time.
const MIN_LEFT: f64 = 96.0;
const RIGHT: f64 = 32.0;
const LANE: f64 = 18.0;
const PANEL: f64 = 130.0;
const GAP: f64 = 34.0;

/// Where times and values are drawn.
struct Plot {
    time: u64,
    /// Where the plots begin.
    left: f64,
    top: f64,
    /// The value at the bottom and at the top.
    low: f64,
    high: f64,
    text: String,
}

/// The drawing.
pub(super) fn timeline(history: &History, series: &Series) -> String {
    let mut kinds: Vec<&str> = Vec::new();
    let mut faults: Vec<&Fault> = history.faults.iter().collect();
    faults.sort_by_key(|fault| fault.start);
    for fault in &faults {
        if !kinds.contains(&&fault.kind[..]) {
            kinds.push(&fault.kind);
        }
    }
    let lanes = 20.0 + LANE * kinds.len() as f64;
    let height = lanes + 2.0 * (GAP + PANEL) + 30.0;
    let left = kinds.iter().map(|kind| width(kind) + 12.0).fold(MIN_LEFT, f64::max);
    let mut plot = Plot { time: series.time, left, top: 0.0, low: 0.0, high: 1.0, text: String::new() };
    plot.text += &format!(
        "<svg class=\"timeline\" viewBox=\"0 0 {WIDTH} {height:.0}\" role=\"img\" \
         aria-label=\"Faults, throughput and latency over time\">"
    );
    plot.title(14.0, "faults", &[]);
    if kinds.is_empty() {
        plot.text += &format!("<text x=\"{left:.1}\" y=\"14\" class=\"faint\">none</text>");
    }
    for (lane, kind) in kinds.iter().enumerate() {
        let y = 20.0 + LANE * lane as f64;
        plot.text += &format!(
            "<text x=\"{}\" y=\"{:.1}\" class=\"label\">{}</text>",
            left - 8.0,
            y + 12.0,
            escape(kind)
        );
        for fault in faults.iter().filter(|fault| fault.kind == *kind) {
            plot.bar(fault, y + 2.0, LANE - 4.0, "fault");
        }
    }
    throughput(&mut plot, series, &faults, lanes + GAP);
    latency(&mut plot, series, &faults, lanes + 2.0 * GAP + PANEL);
    plot.seconds(height - 12.0);
    plot.text + "</svg>"
}

/// A row of [`lanes`]: its label, the class of its bars, and the bars.
pub(super) struct Lane {
    pub(super) label: String,
    pub(super) class: &'static str,
    pub(super) bars: Vec<Fault>,
}

/// Rows of bars from 0 to `time`, with the faults behind them.
pub(super) fn lanes(time: u64, faults: &[Fault], lanes: &[Lane]) -> String {
    let bottom = LANE * lanes.len() as f64;
    let left = lanes.iter().map(|lane| width(&lane.label) + 12.0).fold(MIN_LEFT, f64::max);
    let text = format!(
        "<svg class=\"timeline\" viewBox=\"0 0 {WIDTH} {:.0}\" role=\"img\" aria-label=\"Outages over time\">",
        bottom + 24.0
    );
    let mut plot = Plot { time: time.max(1), left, top: 0.0, low: 0.0, high: 1.0, text };
    faults.iter().for_each(|fault| plot.bar(fault, 0.0, bottom, "during"));
    for (row, lane) in lanes.iter().enumerate() {
        let y = LANE * row as f64;
        plot.rule(y + LANE / 2.0, &escape(&lane.label));
        lane.bars.iter().for_each(|bar| plot.bar(bar, y + 2.0, LANE - 4.0, lane.class));
    }
    plot.seconds(bottom + 16.0);
    plot.text + "</svg>"
}

fn throughput(plot: &mut Plot, series: &Series, faults: &[&Fault], top: f64) {
    let most = series.parts.iter().flat_map(|part| part.rates).fold(1.0, f64::max);
    plot.panel(top, 0.0, most * 1.05, faults);
    plot.title(
        top - 8.0,
        "operations per second",
        &[("completed", "c0"), ("failed", "c1"), ("indeterminate", "c2")],
    );
    let step = round(most / 3.0);
    (1..=4).map(|i| step * f64::from(i)).filter(|value| *value <= most).for_each(|value| {
        plot.level(value, &format!("{value:.0}"));
    });
    for sort in [0, 1, 2] {
        if series.counts[sort] > 0 {
            plot.line(&series.parts, &format!("c{sort}"), |part| Some(part.rates[sort]));
        }
    }
}

fn latency(plot: &mut Plot, series: &Series, faults: &[&Fault], top: f64) {
    let all = || series.parts.iter().filter_map(|part| part.latencies).flatten();
    // Whole powers of ten, so that a line says where one is.
    let (low, high) = (all().fold(1.0, f64::min).max(1e-6).log10(), all().fold(1e-6, f64::max).log10());
    plot.panel(top, low.floor(), high.ceil().max(low.floor() + 1.0), faults);
    plot.title(top - 8.0, "latency", &[("p50", "c0"), ("p99", "c3")]);
    for power in plot.low as i32..=plot.high as i32 {
        let text = match power {
            0.. => format!("{} s", 10_i64.pow(power.unsigned_abs())),
            -3.. => format!("{} ms", 10_i64.pow((power + 3).unsigned_abs())),
            _ => format!("{} µs", 10_i64.pow((power + 6).max(0).unsigned_abs())),
        };
        plot.level(f64::from(power), &text);
    }
    plot.line(&series.parts, "c3", |part| part.latencies.map(|[_, most]| most.max(1e-6).log10()));
    plot.line(&series.parts, "c0", |part| part.latencies.map(|[half, _]| half.max(1e-6).log10()));
}

impl Plot {
    fn x(&self, time: u64) -> f64 {
        self.left + (WIDTH - self.left - RIGHT) * (time as f64 / self.time as f64).min(1.0)
    }

    fn y(&self, value: f64) -> f64 {
        self.top + PANEL * (1.0 - (value - self.low) / (self.high - self.low))
    }

    /// Begins a plot; the faults are behind it.
    fn panel(&mut self, top: f64, low: f64, high: f64, faults: &[&Fault]) {
        (self.top, self.low, self.high) = (top, low, high);
        for fault in faults {
            self.bar(fault, top, PANEL, "during");
        }
    }

    fn bar(&mut self, fault: &Fault, y: f64, height: f64, class: &str) {
        let (from, to) = (self.x(fault.start), self.x(fault.end));
        let (start, end) = (fault.start as f64 / 1e9, fault.end as f64 / 1e9);
        self.text += &format!(
            "<rect class=\"{class}\" x=\"{from:.1}\" y=\"{y:.1}\" width=\"{:.1}\" height=\"{height:.1}\">\
             <title>{} {} ({start:.1} to {end:.1} s)</title></rect>",
            (to - from).max(1.5),
            escape(&fault.kind),
            escape(&fault.detail),
        );
    }

    fn title(&mut self, y: f64, title: &str, legend: &[(&str, &str)]) {
        self.text += &format!("<text x=\"0\" y=\"{y:.1}\" class=\"title\">{title}</text>");
        let mut x = self.left.max(width(title) + 16.0);
        for (name, class) in legend {
            self.text += &format!(
                "<line class=\"{class}\" x1=\"{x:.1}\" x2=\"{:.1}\" y1=\"{:.1}\" y2=\"{:.1}\"/>\
                 <text x=\"{:.1}\" y=\"{y:.1}\">{name}</text>",
                x + 16.0,
                y - 4.0,
                y - 4.0,
                x + 21.0,
            );
            x += 46.0 + width(name);
        }
    }

    /// A line across, with its value.
    fn level(&mut self, value: f64, text: &str) {
        self.rule(self.y(value), text);
    }

    fn rule(&mut self, y: f64, text: &str) {
        let left = self.left;
        self.text += &format!(
            "<line class=\"grid\" x1=\"{left:.1}\" x2=\"{:.1}\" y1=\"{y:.1}\" y2=\"{y:.1}\"/>\
             <text class=\"label\" x=\"{:.1}\" y=\"{:.1}\">{text}</text>",
            WIDTH - RIGHT,
            left - 8.0,
            y + 4.0,
        );
    }

    /// A value over time; where there is none the line is broken.
    fn line(&mut self, parts: &[Part], class: &str, value: impl Fn(&Part) -> Option<f64>) {
        let wide = (WIDTH - self.left - RIGHT) / parts.len() as f64;
        let mut path = String::new();
        let mut pen = 'M';
        for (at, part) in parts.iter().enumerate() {
            let Some(value) = value(part) else {
                pen = 'M';
                continue;
            };
            let x = self.left + wide * (at as f64 + 0.5);
            // A part between two empty ones is a point: a line of no length with round ends.
            path += &format!("{pen}{x:.1} {:.1}", self.y(value));
            if pen == 'M' {
                path += "h0";
            }
            pen = 'L';
        }
        self.text += &format!("<path class=\"{class}\" d=\"{path}\"/>");
    }

    fn seconds(&mut self, y: f64) {
        let long = self.time as f64 / 1e9;
        let step = round(long / 8.0);
        let decimals = (-step.log10()).ceil().max(0.0) as usize;
        let mut second = 0.0;
        while second <= long {
            let x = self.x((second * 1e9) as u64);
            self.text +=
                &format!("<text class=\"time\" x=\"{x:.1}\" y=\"{y:.1}\">{second:.decimals$} s</text>");
            second += step;
        }
    }
}

fn width(text: &str) -> f64 {
    CHARACTER * text.chars().count() as f64
}

/// The next greater number that people count by: 1, 2 or 5 times a power of ten.
fn round(value: f64) -> f64 {
    let power = 10_f64.powf(value.max(1e-3).log10().floor());
    let steps = [1.0, 2.0, 5.0, 10.0].map(|step| step * power);
    steps.into_iter().find(|step| *step >= value).unwrap_or(10.0 * power)
}
