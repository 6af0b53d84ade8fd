//! The page and the summary.

use jepsen_tests::check::check;
use jepsen_tests::history::{Fault, History, Run};
use jepsen_tests::report::{PAGE, Report, SUMMARY};

use crate::model::{self, Fate, Intent, MOMENT, What};

/// A history with one read that cannot be, and texts that look like markup.
fn wrong() -> History {
    let intents: Vec<Intent> = (0..3000_u64)
        .map(|i| Intent {
            what: [What::Put, What::Get, What::Guarded(0), What::All][(i % 4) as usize],
            key: (i % 3) as u8,
            before: i * 7919 % (9 * MOMENT),
            after: i * 104_729 % (9 * MOMENT),
            fate: [Fate::Answered, Fate::Silent, Fate::Refused]
                [usize::from(i % 50 == 0) + usize::from(i % 100 == 0)],
        })
        .collect();
    let (mut history, _) = model::run(&intents);
    let at = history.operations.iter_mut().skip(2000).find_map(model::shown).unwrap();
    at[0].value = "<script>alert(1)</script>".into();
    let millis = |fault: (&str, &str, u64, u64)| Fault {
        kind: fault.0.into(),
        detail: fault.1.into(),
        start: fault.2 * MOMENT,
        end: fault.3 * MOMENT,
    };
    let faults =
        [("kill", "m1", 300, 700), ("partition", "m1 | m2 m3", 900, 1700), ("compact", "at 7", 2000, 2000)];
    history.faults = faults.map(millis).into();
    history.run = Run {
        target: "skiff, 3 members".into(),
        workload: "register".into(),
        seed: 7,
        replay: "cargo run -p jepsen-tests -- run --seed=7".into(),
        clients: vec!["http://127.0.0.1:2379".into()],
        ..Run::default()
    };
    history
}

#[test]
fn a_page_tells_what_was_wrong_and_needs_nothing_else() {
    let history = wrong();
    let verdicts = check(&history);
    let report = Report { history: &history, verdicts: &verdicts, faults: &["m2 & m3 ended".into()] };
    let folder = tempfile::tempdir().unwrap();
    report.write(folder.path()).unwrap();
    let page = std::fs::read_to_string(folder.path().join(PAGE)).unwrap();
    for text in
        ["Check failed", "wrong answer", "m2 &amp; m3 ended", "partition", "&lt;script&gt;", "--seed=7"]
    {
        assert!(page.contains(text), "{text:?} is missing");
    }
    for outside in ["<script", "src=", "url(", "@import", "<link", "NaN", "inf"] {
        assert!(!page.contains(outside), "{outside:?} is in the page");
    }
    let summary: serde_json::Value =
        serde_json::from_slice(&std::fs::read(folder.path().join(SUMMARY)).unwrap()).unwrap();
    assert_eq!(summary["well"], false);
    assert_eq!(summary["run"]["seed"], 7);
    assert_eq!(summary["nemeses"]["kill"], 1);
    assert_eq!(summary["verdicts"][0]["found"]["wrong answer"], 1);
}

#[test]
fn a_run_that_nobody_judged_is_not_well() {
    let history = History::default();
    let report = |verdicts| Report { history: &history, verdicts, faults: &[] };
    assert!(!report(&[]).is_well());
    assert!(report(&[]).html().contains("Nothing was checked"));

    let (history, _) =
        model::run(&[Intent { what: What::Put, key: 0, before: 0, after: 0, fate: Fate::Answered }]);
    let verdicts = check(&history);
    assert!(Report { history: &history, verdicts: &verdicts, faults: &[] }.is_well());
}

#[test]
fn latency_is_reported_as_p50_and_p99() {
    let put = Intent { what: What::Put, key: 0, before: 0, after: 0, fate: Fate::Answered };
    let (mut history, _) = model::run(&vec![put; 200]);
    for (operation, millis) in history.operations.iter_mut().zip(1..) {
        operation.end = operation.start + millis * 1_000_000;
    }
    let report = Report { history: &history, verdicts: &[], faults: &[] };
    assert_eq!(report.summary()["latency_seconds"], serde_json::json!({"p50": 0.1, "p99": 0.198}));
    let page = report.html();
    for text in ["p50</dt><dd>100.0ms", "p99</dt><dd>198.0ms", ">p50</text>", ">p99</text>"] {
        assert!(page.contains(text), "{text:?} is missing");
    }
}

#[test]
fn every_label_lies_within_its_drawing() {
    // The advance of DejaVu Sans Mono and Menlo at 12 px; other monospace fonts are narrower.
    const CHARACTER: f64 = 7.23;
    let mut history = wrong();
    history.faults[1].kind = "partition-one-way and longer".into();
    let long = "a-long-value ".repeat(30) + "its-end";
    history.operations.iter_mut().skip(2000).find_map(model::shown).unwrap()[0].value = long;
    let verdicts = check(&history);
    let page = Report { history: &history, verdicts: &verdicts, faults: &[] }.html();
    assert!(page.contains("font: 12px ui-monospace, monospace"));
    let mut labels = Vec::new();
    for element in page.split("<text ").skip(1) {
        let (attributes, rest) = element.split_once('>').unwrap();
        let label = rest.split('<').next().unwrap().replace("&quot;", "\"");
        let x: f64 = attributes.split("x=\"").nth(1).unwrap().split('"').next().unwrap().parse().unwrap();
        let width = CHARACTER * label.chars().count() as f64;
        let left = match attributes {
            _ if attributes.contains("\"label\"") || attributes.contains("\"end\"") => x - width,
            _ if attributes.contains("\"time\"") => x - width / 2.0,
            _ => x,
        };
        assert!(left >= 0.0 && left + width <= 960.0, "{label:?} spans {left} to {}", left + width);
        labels.push(label);
    }
    for end in ["and longer", "its-end"] {
        assert!(labels.iter().any(|label| label.contains(end)), "{end:?} is in none of {labels:?}");
    }
}
