//! The page around the drawings.

use super::series::Series;
use super::{Report, anomaly, outage, timeline};
use crate::check::Verdict;

const STYLE: &str = include_str!("style.css");

pub(super) fn page(report: &Report<'_>) -> String {
    let history = report.history;
    let run = &history.run;
    let series = Series::of(history);
    let (class, verdict) = if report.is_well() {
        ("well", "No anomalies found")
    } else if report.verdicts.iter().all(Verdict::holds) && report.faults.is_empty() {
        ("wrong", "Nothing was checked")
    } else {
        ("wrong", "Check failed")
    };
    let title = format!("{} · {}", escape(&run.workload), escape(&run.target));
    let [answered, failed, unknown] = series.counts;
    let [p50, p99] = match series.latency {
        Some(both) => both.map(|latency| format!("{latency:.1?}")),
        None => ["-".to_owned(), "-".to_owned()],
    };
    let mut page = head(class, verdict, &title);
    page += &format!(
        "<dl><div><dt>time</dt><dd>{:.1} s</dd></div>\
         <div><dt>completed</dt><dd>{answered}</dd></div>\
         <div><dt>failed</dt><dd>{failed}</dd></div>\
         <div><dt>indeterminate</dt><dd>{unknown}</dd></div>\
         <div><dt>latency p50</dt><dd>{p50}</dd></div><div><dt>latency p99</dt><dd>{p99}</dd></div>\
         <div><dt>seed</dt><dd>{}</dd></div></dl>",
        series.time as f64 / 1e9,
        run.seed,
    );
    if !run.replay.is_empty() {
        page += &format!("<p>To reproduce: <code>{}</code></p>", escape(&run.replay));
    }
    if !report.faults.is_empty() {
        let faults: String =
            report.faults.iter().map(|fault| format!("<li>{}</li>", escape(fault))).collect();
        page += &format!("<h2>Failures outside the history</h2><ul>{faults}</ul>");
    }
    let anomalies: Vec<_> = report.verdicts.iter().flat_map(|verdict| &verdict.anomalies).collect();
    if !anomalies.is_empty() {
        page += "<h2>Anomalies</h2><p>The numbers on the left are indexes in the history. Each bar spans \
             from before the request to after the response; the time axis is not to scale.</p>";
        page.extend(anomalies.into_iter().map(|it| anomaly::anomaly(it, history)));
    }
    page += &outage::section(history, series.time);
    page += "<h2>Timeline</h2>";
    page += &timeline::timeline(history, &series);
    page += "<h2>Checkers</h2>";
    page += &table(report.verdicts);
    page + "</body></html>\n"
}

/// The beginning of a page, through its heading. The texts are markup.
pub(super) fn head(class: &str, verdict: &str, title: &str) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\
         <title>{verdict}: {title}</title><style>{STYLE}</style></head><body>\
         <header><h1 class=\"{class}\">{verdict}</h1><p>{title}</p></header>"
    )
}

fn table(verdicts: &[Verdict]) -> String {
    let rows: String = verdicts
        .iter()
        .map(|verdict| {
            let found: Vec<_> = verdict.found.iter().map(|(kind, count)| format!("{count} × {kind}")).collect();
            let (class, found) =
                if found.is_empty() { ("well", "no anomalies".to_owned()) } else { ("wrong", found.join(", ")) };
            let notes: String =
                verdict.notes.iter().map(|note| format!("<br><small>{}</small>", escape(note))).collect();
            format!(
                "<tr><td>{}</td><td class=\"number\">{}</td><td><span class=\"{class}\">{}</span>{notes}</td></tr>",
                escape(verdict.checker),
                verdict.judged,
                escape(&found)
            )
        })
        .collect();
    format!(
        "<table><thead><tr><th>checker</th><th \
         class=\"number\">checked</th><th>found</th></tr></thead>{rows}</table>"
    )
}

/// Text that cannot become markup.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped += "&amp;",
            '<' => escaped += "&lt;",
            '>' => escaped += "&gt;",
            '"' => escaped += "&quot;",
            // Not allowed in a page, whatever stands for them.
            '\0'..='\u{1f}' => escaped.push('·'),
            other => escaped.push(other),
        }
    }
    escaped
}
