//! Findings, and the report in text and JSON.

use serde_json::{Value, json};

/// How important a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// Nodes do not work without it.
    Necessary,
    /// Only some features need it.
    Optional,
}

/// The outcome of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// It passed.
    Good,
    /// It is missing or misconfigured.
    Missing,
    /// It cannot be determined.
    Unknown,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) need: Need,
    pub(super) state: State,
    pub(super) name: String,
    /// What was found.
    pub(super) found: String,
    /// The remedy, or the feature's purpose.
    pub(super) advice: String,
}

impl Finding {
    /// A finding that is good, or else comes with advice.
    pub(super) fn new(need: Need, name: &str, good: bool, found: impl Into<String>, advice: &str) -> Finding {
        let state = if good { State::Good } else { State::Missing };
        Finding { need, state, name: name.to_owned(), found: found.into(), advice: advice.to_owned() }
    }

    fn fails(&self) -> bool {
        self.need == Need::Necessary && self.state == State::Missing
    }

    fn line(&self) -> String {
        let fails = if self.fails() { " (fail)" } else { "" };
        let advice = match self.state {
            State::Missing if !self.advice.is_empty() => format!(": {}", self.advice),
            _ => String::new(),
        };
        format!("- {}: {}{fails}{advice}\n", self.name, self.found)
    }

    fn json(&self) -> Value {
        json!({
            "name": self.name,
            "necessary": self.need == Need::Necessary,
            "status": match self.state {
                State::Good => "good",
                State::Missing => "missing",
                State::Unknown => "unknown",
            },
            "found": self.found,
            "advice": self.advice,
        })
    }
}

/// The results of all checks.
pub struct Report {
    /// The kernel's release.
    pub(super) kernel: String,
    /// Where its configuration was read.
    pub(super) source: String,
    pub(super) findings: Vec<Finding>,
}

impl Report {
    /// The number of necessary features that are missing.
    pub fn missing(&self) -> usize {
        self.findings.iter().filter(|finding| finding.fails()).count()
    }

    /// The human-readable report.
    pub fn text(&self) -> String {
        let mut page = format!("Kernel {}, configuration: {}\n", self.kernel, self.source);
        for (need, title) in [(Need::Necessary, "Generally necessary"), (Need::Optional, "Optional")] {
            page.push_str(&format!("\n{title}:\n"));
            page.extend(self.findings.iter().filter(|finding| finding.need == need).map(Finding::line));
        }
        let status = match self.missing() {
            0 => "pass".to_owned(),
            count => format!("{count} (fail)"),
        };
        page.push_str(&format!("\nSTATUS: {status}\n"));
        page
    }

    /// The JSON report.
    pub fn json(&self) -> Value {
        json!({
            "status": if self.missing() == 0 { "pass" } else { "fail" },
            "kernel": self.kernel,
            "kernelConfig": self.source,
            "findings": self.findings.iter().map(Finding::json).collect::<Vec<_>>(),
        })
    }
}
