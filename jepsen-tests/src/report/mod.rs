//! What a run showed, for people: one page that needs nothing from elsewhere, and a summary that
//! programs read.

mod anomaly;
mod cluster;
mod index;
mod outage;
mod page;
mod series;
mod summary;
mod timeline;
mod transcript;
mod words;

use std::io;
use std::path::Path;
use std::time::Duration;

pub use self::cluster::ClusterReport;
pub use self::index::{IndexRow, index};
pub use self::transcript::transcript;
use crate::check::Verdict;
use crate::history::History;

/// The name of the page in its folder.
pub const PAGE: &str = "report.html";
/// The name of the summary beside it.
pub const SUMMARY: &str = "summary.json";

/// The width of a character in the drawings, whose font is monospace at 12 px.
const CHARACTER: f64 = 7.3;

/// A run and what was found in it.
#[derive(Clone, Copy, Debug)]
pub struct Report<'r> {
    /// What happened.
    pub history: &'r History,
    /// What the checkers say of it.
    pub verdicts: &'r [Verdict],
    /// What else was wrong, that no history shows: a server that ended, or never came back.
    pub faults: &'r [String],
}

impl Report<'_> {
    /// Whether nothing was wrong. A run that nothing judged shows nothing, so it is not well.
    pub fn is_well(&self) -> bool {
        let judged = self.verdicts.iter().any(|verdict| verdict.judged > 0);
        judged && self.faults.is_empty() && self.verdicts.iter().all(Verdict::holds)
    }

    /// The p50 and p99 of the latency of all answered calls; none without one.
    pub fn latency(&self) -> Option<[Duration; 2]> {
        series::Series::of(self.history).latency
    }

    /// The page.
    pub fn html(&self) -> String {
        page::page(self)
    }

    /// The summary, as JSON.
    pub fn summary(&self) -> serde_json::Value {
        summary::summary(self)
    }

    /// Writes both into a folder, in the place of older ones.
    ///
    /// # Errors
    /// Those of the files.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        std::fs::write(folder.join(PAGE), self.html())?;
        std::fs::write(folder.join(SUMMARY), format!("{:#}\n", self.summary()))
    }
}
