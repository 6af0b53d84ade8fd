//! One peer in one round.

use std::path::PathBuf;

use super::cluster::Cluster;
use super::rows::Row;
use super::{Options, Peer};

/// Figures of a row with the names of their measures, or why there are none.
pub(super) type Figures = Result<Vec<(&'static str, f64)>, String>;

/// What was found for a row; some rows are filled in several steps.
pub(super) struct Sample {
    pub(super) row: &'static str,
    pub(super) figures: Figures,
}

/// A round with one peer.
pub(super) struct Visit<'a> {
    pub(super) options: &'a Options,
    pub(super) peer: &'a Peer,
    pub(super) dir: PathBuf,
    pub(super) can_trace: &'a Result<(), String>,
    /// Requests a second of the steady load.
    pub(super) steady: Option<f64>,
    tell: &'a dyn Fn(&str),
    samples: Vec<Sample>,
}

impl<'a> Visit<'a> {
    pub(super) fn new(
        options: &'a Options,
        peer: &'a Peer,
        dir: PathBuf,
        can_trace: &'a Result<(), String>,
        steady: Option<f64>,
        tell: &'a dyn Fn(&str),
    ) -> Self {
        Self { options, peer, dir, can_trace, steady, tell, samples: Vec::new() }
    }

    pub(super) fn samples(self) -> Vec<Sample> {
        self.samples
    }

    /// Measures what is no load. A row that fails says why; the others go on.
    pub(super) async fn rest(&mut self) -> Result<(), String> {
        self.count_syncs().await;
        self.many().await?;
        self.outages().await;
        Ok(())
    }

    /// Starts fresh servers of this peer.
    pub(super) async fn start(&self, what: &str, members: usize) -> Result<Cluster, String> {
        Cluster::start(self.peer, &self.dir.join(what), members, false).await
    }

    /// Whether a row is to be measured; tells of it if so.
    pub(super) fn begin(&self, row: &Row) -> bool {
        let is_wanted = self.options.wants(row);
        if is_wanted {
            self.tell(row.name);
        }
        is_wanted
    }

    /// Tells what is measured next.
    pub(super) fn tell(&self, what: &str) {
        (self.tell)(what);
    }

    /// Notes what was found.
    pub(super) fn note(&mut self, row: &'static Row, figures: Figures) {
        if let Err(why) = &figures {
            self.tell(&format!("{}: {why}", row.name));
        }
        self.samples.push(Sample { row: row.name, figures });
    }
}
