//! What came of a comparison.

use serde::{Deserialize, Serialize};

use super::rows::{Better, Measure, ROWS, Row};
use super::visit::Sample;
use super::{Options, Peer};
use crate::report::Machine;

/// Figures of one measure over all rounds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Spread {
    pub min: f64,
    pub median: f64,
    pub max: f64,
}

impl Spread {
    fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let (min, max) = (*values.first()?, *values.last()?);
        let median = (values[(values.len() - 1) / 2] + values[values.len() / 2]) / 2.0;
        Some(Spread { min, median, max })
    }
}

/// A peer, as the report knows it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Compared {
    /// Its name.
    pub name: String,
    /// What it says of its version.
    pub version: String,
}

impl Compared {
    fn new(peer: &Peer) -> Self {
        Compared { name: peer.name.clone(), version: peer.version() }
    }
}

/// One measure of one row.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Line {
    /// What went on.
    pub row: String,
    /// What was measured.
    pub measure: String,
    /// What it is told in.
    pub unit: String,
    /// Theirs.
    pub theirs: Option<Spread>,
    /// Ours.
    pub ours: Option<Spread>,
    /// Ours in parts of theirs, round by round.
    pub ratio: Option<Spread>,
    /// What must be reached, and what we would like to.
    pub targets: Option<(f64, f64)>,
    /// The targets are values of ours, and no ratios.
    pub absolute: bool,
    /// Which of them the median reaches: "stretch", "must" or "none".
    pub reached: Option<String>,
    /// Why figures are missing.
    pub notes: Vec<String>,
}

/// What came of it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Comparison {
    /// The machine all of them ran on, clients and servers.
    pub machine: Machine,
    /// Whom ours is compared with.
    pub theirs: Compared,
    /// Ours.
    pub ours: Compared,
    /// Servers that shared the load.
    pub members: usize,
    /// How often each was measured.
    pub rounds: usize,
    /// Seconds each load lasted.
    pub seconds: f64,
    /// What "many keys" means.
    pub keys: u64,
    /// What "many watchers" means.
    pub watchers: usize,
    /// All measures of all rows.
    pub lines: Vec<Line>,
}

impl Comparison {
    /// Puts the samples of all rounds together, theirs and ours.
    pub(super) fn new(options: &Options, theirs: &[Vec<Sample>], ours: &[Vec<Sample>]) -> Self {
        let rows = ROWS.iter().filter(|row| options.wants(row));
        let lines = rows.flat_map(|row| row.measures.iter().map(move |measure| (row, measure)));
        Comparison {
            machine: Machine::this(),
            theirs: Compared::new(&options.theirs),
            ours: Compared::new(&options.ours),
            members: options.members,
            rounds: options.rounds,
            seconds: options.duration.as_secs_f64(),
            keys: options.keys,
            watchers: options.watchers,
            lines: lines.map(|(row, measure)| Line::new(row, measure, theirs, ours)).collect(),
        }
    }
}

impl Line {
    fn new(row: &Row, measure: &Measure, theirs: &[Vec<Sample>], ours: &[Vec<Sample>]) -> Self {
        let values = |rounds: &[Vec<Sample>]| -> Vec<Option<f64>> {
            rounds.iter().map(|samples| value(samples, row, measure)).collect()
        };
        let (their_values, our_values) = (values(theirs), values(ours));
        let ratios = their_values.iter().zip(&our_values).filter_map(|(theirs, ours)| {
            let (theirs, ours) = (*theirs.as_ref()?, *ours.as_ref()?);
            (theirs > 0.0).then_some(ours / theirs)
        });
        let ratio = Spread::of(ratios.collect());
        let ours_all = Spread::of(our_values.into_iter().flatten().collect());
        let judged = if measure.absolute { ours_all } else { ratio };
        let theirs_all = Spread::of(their_values.into_iter().flatten().collect());
        let mut notes = Vec::new();
        for (side, rounds, spread) in [("theirs", theirs, &theirs_all), ("ours", ours, &ours_all)] {
            let mut reasons = rounds.iter().flatten().filter(|sample| sample.row == row.name);
            let reason = reasons.find_map(|sample| sample.figures.as_ref().err());
            if spread.is_none() {
                let reason = reason.map_or("was not measured", String::as_str);
                notes.push(format!("{side}: {reason}"));
            }
        }
        Line {
            row: row.name.to_owned(),
            measure: measure.name.to_owned(),
            unit: measure.unit.to_owned(),
            theirs: theirs_all,
            ours: ours_all,
            ratio,
            targets: measure.targets,
            absolute: measure.absolute,
            reached: judged.and_then(|judged| reached(measure, judged.median)).map(str::to_owned),
            notes,
        }
    }
}

/// The figure of one round.
fn value(samples: &[Sample], row: &Row, measure: &Measure) -> Option<f64> {
    let of_row = samples.iter().filter(|sample| sample.row == row.name);
    let mut figures = of_row.filter_map(|sample| sample.figures.as_ref().ok()).flatten();
    figures.find(|(name, _)| *name == measure.name).map(|(_, value)| *value)
}

fn reached(measure: &Measure, value: f64) -> Option<&'static str> {
    let (must, stretch) = measure.targets?;
    let is_reached = |target| match measure.better {
        Better::Higher => value >= target,
        Better::Lower => value <= target,
    };
    Some(match (is_reached(must), is_reached(stretch)) {
        (_, true) => "stretch",
        (true, false) => "must",
        (false, false) => "none",
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::rows::{P99, PUT_100, SYNCS, THROUGHPUT};

    fn round(figures: super::super::visit::Figures) -> Vec<Sample> {
        vec![Sample { row: PUT_100.name, figures }]
    }

    #[test]
    fn ratios_are_of_the_same_round() {
        let theirs = [100.0, 200.0, 400.0].map(|rate| round(Ok(vec![(THROUGHPUT, rate), (P99, rate)])));
        let ours = [200.0, 200.0, 1600.0].map(|rate| round(Ok(vec![(THROUGHPUT, rate), (P99, rate)])));
        let line = |name: &str| {
            let measure = PUT_100.measures.iter().find(|measure| measure.name == name).unwrap();
            Line::new(&PUT_100, measure, &theirs, &ours)
        };
        let throughput = line(THROUGHPUT);
        assert_eq!(throughput.ratio, Some(Spread { min: 1.0, median: 2.0, max: 4.0 }));
        assert_eq!(throughput.reached.as_deref(), Some("must"));
        assert_eq!(line(P99).reached.as_deref(), Some("none"));
        assert!(throughput.notes.is_empty());
        assert_eq!(line(SYNCS).notes, ["theirs: was not measured", "ours: was not measured"]);
    }

    #[test]
    fn a_missing_figure_has_its_reason() {
        let (theirs, ours) = ([round(Ok(vec![(THROUGHPUT, 1.0)]))], [round(Err("it fell over".to_owned()))]);
        let line = Line::new(&PUT_100, &PUT_100.measures[0], &theirs, &ours);
        assert_eq!((line.ratio, line.reached), (None, None));
        assert_eq!(line.notes, ["ours: it fell over"]);
    }
}
