//! The checkers of a cluster's history. Each also says when the history holds too little for it to find anything.

mod nodes;
mod pods;
mod watches;
mod writes;

use serde::Serialize;

pub use self::nodes::nodes;
pub use self::pods::pods;
pub use self::watches::watches;
pub use self::writes::writes;
use super::history::History;

/// The most anomalies that a verdict describes; the rest are counted.
const SHOWN: usize = 10;

/// What one checker found.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Verdict {
    /// The property.
    pub checker: &'static str,
    /// What the verdict rests on.
    pub checked: String,
    /// The number of anomalies.
    pub found: usize,
    /// The first of them.
    pub anomalies: Vec<String>,
    /// The evidence that the history lacks.
    pub missing: Vec<String>,
}

impl Verdict {
    fn new(checker: &'static str) -> Self {
        Verdict { checker, ..Verdict::default() }
    }

    /// Whether the property was put to the test, and held.
    pub fn holds(&self) -> bool {
        self.found == 0 && self.missing.is_empty()
    }

    fn add(&mut self, anomaly: String) {
        self.found += 1;
        if self.anomalies.len() < SHOWN {
            self.anomalies.push(anomaly);
        }
    }

    fn require(&mut self, present: bool, evidence: &str) {
        if !present {
            self.missing.push(evidence.to_owned());
        }
    }
}

/// Runs every checker.
pub fn check(history: &History) -> Vec<Verdict> {
    vec![writes(history), watches(history), pods(history), nodes(history)]
}
