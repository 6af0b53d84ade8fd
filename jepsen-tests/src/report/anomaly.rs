//! The few operations that show an anomaly, drawn as they lay in time.

use super::page::escape;
use super::{CHARACTER, words};
use crate::check::Anomaly;
use crate::history::{History, Operation};

const WIDTH: f64 = 960.0;
const LEFT: f64 = 110.0;
/// The height of a line of text, and of the bar below an operation's lines with its margin.
const LINE: f64 = 16.0;
const BAR: f64 = 24.0;

/// An anomaly with its name, why it cannot be, and the drawing.
pub(super) fn anomaly(anomaly: &Anomaly, history: &History) -> String {
    let operations: Vec<(usize, &Operation)> =
        anomaly.operations.iter().filter_map(|at| Some((*at, history.operations.get(*at)?))).collect();
    format!(
        "<article><h3>{}</h3><p>{}</p>{}</article>",
        escape(anomaly.kind.name()),
        escape(&anomaly.message),
        draw(&operations, history)
    )
}

fn draw(operations: &[(usize, &Operation)], history: &History) -> String {
    // What matters is who was before whom: moments stand at equal distances.
    let mut moments: Vec<u64> = operations.iter().flat_map(|(_, it)| [it.start, it.end]).collect();
    moments.sort_unstable();
    moments.dedup();
    let x = |time: u64| {
        let at = moments.partition_point(|moment| *moment < time) as f64;
        LEFT + (WIDTH - LEFT - 10.0) * (at + 0.5) / moments.len() as f64
    };
    let (mut text, mut y) = (String::new(), 0.0);
    for (index, operation) in operations {
        let (from, to) = (x(operation.start), x(operation.end));
        // An outcome in doubt is open at its end: it may still happen.
        let (class, to) = match operation.answer() {
            Some(_) => ("ok", to),
            None => ("open", WIDTH),
        };
        let client = history.run.clients.get(operation.client as usize).map_or("", |client| client);
        text += &format!(
            "<text class=\"who\" x=\"0\" y=\"{:.1}\">{index}<title>process {} at {}</title></text>",
            y + LINE,
            operation.process,
            escape(client),
        );
        let lines = wrap(&words::operation(operation), ((WIDTH - LEFT) / CHARACTER) as usize);
        let longest = lines.iter().map(|line| line.chars().count()).max().unwrap_or(0);
        let at = from.min(WIDTH - CHARACTER * longest as f64).floor();
        for line in lines {
            y += LINE;
            text += &format!("<text x=\"{at}\" y=\"{y:.1}\">{}</text>", escape(&line));
        }
        text += &format!(
            "<rect class=\"{class}\" x=\"{from:.1}\" y=\"{:.1}\" width=\"{:.1}\" height=\"9\" rx=\"3\">\
             <title>{:.6} to {:.6} s</title></rect>",
            y + 6.0,
            (to - from).max(4.0),
            operation.start as f64 / 1e9,
            operation.end as f64 / 1e9,
        );
        y += BAR;
    }
    let height = y + 22.0;
    let ends = moments.first().zip(moments.last());
    if let Some((first, last)) = ends {
        let y = height - 4.0;
        text += &format!(
            "<text class=\"faint\" x=\"{LEFT}\" y=\"{y:.1}\">{:.3} s</text>\
             <text class=\"faint\" x=\"{WIDTH}\" y=\"{y:.1}\" text-anchor=\"end\">{:.3} s</text>",
            *first as f64 / 1e9,
            *last as f64 / 1e9,
        );
    }
    format!("<svg class=\"anomaly\" viewBox=\"0 0 {WIDTH} {height:.0}\" role=\"img\">{text}</svg>")
}

/// Lines of at most `columns` characters, broken at a space where there is one.
fn wrap(mut text: &str, columns: usize) -> Vec<String> {
    let mut lines = Vec::new();
    while let Some((limit, _)) = text.char_indices().nth(columns) {
        let end = text[..limit].rfind(' ').filter(|space| *space > 0).unwrap_or(limit);
        lines.push(text[..end].to_owned());
        text = text[end..].trim_start();
    }
    lines.push(text.to_owned());
    lines
}
