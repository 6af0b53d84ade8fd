//! The results of a run: as a table, as JSON and as a page.

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use skiff_console::table::{Column, row};

use crate::load::Series;
use crate::report::{Figures, Machine, steps_page};

/// A thing that was measured.
#[derive(Debug, Clone, Serialize)]
pub struct Figure {
    /// What it is.
    pub what: String,
    /// How much.
    pub value: f64,
    /// Of what.
    pub unit: &'static str,
}

/// The summary of a run.
#[derive(Debug, Clone, Serialize)]
pub struct Cluster {
    /// The machine the clients ran on.
    pub machine: Machine,
    /// What was measured, in turn.
    pub figures: Vec<Figure>,
}

/// All results of a run.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Results {
    /// The summary, with the memory.
    #[serde(flatten)]
    pub summary: Cluster,
    /// The URL of the API server.
    pub server: String,
    /// Concurrent clients.
    pub clients: usize,
    /// Rates and latencies of the operations that ran: `start`, `create`, `patch`, `status`, `get`, `list`, `list rv=0`,
    /// `list 500`, `event`, `schedule` and `replica`.
    pub operations: Vec<Figures>,
    /// The summary's memory in MiB, by second.
    #[serde(skip)]
    memory: Vec<(f64, f64)>,
}

impl Results {
    pub(super) fn new(server: &str, clients: usize) -> Results {
        let summary = Cluster { machine: Machine::this(), figures: Vec::new() };
        Results { summary, server: server.to_owned(), clients, operations: Vec::new(), memory: Vec::new() }
    }

    /// A page with the table and plots.
    ///
    /// # Errors
    /// When a plot cannot be drawn.
    pub fn html(&self) -> Result<String, String> {
        steps_page("cluster", &self.to_string(), &self.operations, &self.memory)
    }

    pub(super) fn add(&mut self, operation: &str, series: &Series) {
        if !series.latencies.is_empty() {
            self.operations.push(Figures::new(operation, series));
        }
    }

    pub(super) fn note(&mut self, what: impl Into<String>, value: f64, unit: &'static str) {
        self.summary.figures.push(Figure { what: what.into(), value, unit });
    }

    pub(super) fn note_rate(&mut self, what: String, series: &Series, unit: &'static str) {
        let rate = Figures::new(&what, series).per_second;
        self.note(what, rate, unit);
    }

    pub(super) fn note_memory(&mut self, what: &str, at: Duration, mib: f64) {
        self.note(what, mib, "MiB");
        self.memory.push((at.as_secs_f64(), mib));
    }
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.machine)?;
        let columns = [Column::left(56), Column::right(12)];
        self.figures.iter().try_for_each(|Figure { what, value, unit }| {
            f.write_str(&row(&columns, &[what, &format!("{value:.1}"), unit]))
        })
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Results { summary, server, clients, operations, .. } = self;
        writeln!(f, "{summary}\n{clients} clients on {server}; latencies in microseconds")?;
        writeln!(f, "{}", Figures::header())?;
        operations.iter().try_for_each(|figures| writeln!(f, "{figures}"))
    }
}
