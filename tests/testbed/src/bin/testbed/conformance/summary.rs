//! The summary of a run, as Markdown.

use std::collections::BTreeMap;

use super::e2e::Spec;
use super::results::{Outcome, Record, Results};

#[derive(Default, Clone, Copy)]
struct Counts {
    specs: usize,
    passed: usize,
    failed: usize,
    skipped: usize,
}

/// The counts by SIG, what the specs ran against, and each spec that did not pass at its first attempt.
pub(super) fn render(results: &[(&Spec, Option<Record>)]) -> String {
    let (mut by_sig, mut total) = (BTreeMap::<&str, Counts>::new(), Counts::default());
    let mut setups = BTreeMap::<&str, usize>::new();
    let mut remarks = Vec::new();
    for (spec, record) in results {
        for counts in [by_sig.entry(spec.sig()).or_default(), &mut total] {
            counts.specs += 1;
            match record.as_ref().map(|record| &record.outcome) {
                Some(Outcome::Passed) => counts.passed += 1,
                Some(Outcome::Failed(_)) => counts.failed += 1,
                Some(Outcome::Skipped(_)) => counts.skipped += 1,
                None => {}
            }
        }
        let Some(record) = record else { continue };
        *setups.entry(&record.setup).or_default() += 1;
        let remark = match &record.outcome {
            Outcome::Passed if record.attempt == 1 => continue,
            Outcome::Passed => format!("passed at attempt {}", record.attempt),
            Outcome::Failed(reason) | Outcome::Skipped(reason) => reason.clone(),
        };
        remarks.push(format!(
            "- {}\n  - {remark}\n  - {}\n",
            spec.0,
            Results::log_name(spec, record.attempt)
        ));
    }

    let mut text =
        "| SIG | Specs | Passed | Failed | Skipped | Not run |\n|---|--:|--:|--:|--:|--:|\n".to_owned();
    for (sig, Counts { specs, passed, failed, skipped }) in by_sig.into_iter().chain([("total", total)]) {
        let left = specs - passed - failed - skipped;
        text += &format!("| {sig} | {specs} | {passed} | {failed} | {skipped} | {left} |\n");
    }
    for (setup, specs) in setups {
        text += &format!("\n{specs} specs ran against {setup}.\n");
    }
    if !remarks.is_empty() {
        text += &format!("\n## Not passed at the first attempt\n\n{}", remarks.concat());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specs_are_counted_by_sig_and_later_passes_are_named() {
        let specs =
            ["[sig-apps] a", "[sig-apps] b", "[sig-node] c", "[sig-node] d"].map(|s| Spec(s.to_owned()));
        let record = |outcome, attempt| {
            Some(Record { spec: String::new(), outcome, seconds: 1.0, attempt, setup: "x".to_owned() })
        };
        let text = render(&[
            (&specs[0], record(Outcome::Passed, 1)),
            (&specs[1], record(Outcome::Passed, 2)),
            (&specs[2], record(Outcome::Failed("no pod".to_owned()), 1)),
            (&specs[3], None),
        ]);
        for expected in [
            "| sig-apps | 2 | 2 | 0 | 0 | 0 |\n| sig-node | 2 | 0 | 1 | 0 | 1 |\n| total | 4 | 2 | 1 | 0 | 1 |",
            "3 specs ran against x.",
            "- [sig-apps] b\n  - passed at attempt 2",
            "- [sig-node] c\n  - no pod",
        ] {
            assert!(text.contains(expected), "{expected} is not in\n{text}");
        }
        assert!(!text.contains("[sig-apps] a"), "{text}");
    }
}
