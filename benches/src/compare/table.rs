//! Comparisons for the eye.

use std::fmt;

use skiff_console::table::{self, Column};

use super::outcome::{Comparison, Line, Spread};

const NAME: [Column; 1] = [Column::left(46)];
const MEASURES: [Column; 6] = [
    Column::left(24),
    Column::right(9),
    Column::right(10),
    Column::right(10).gap(2),
    Column::left(20),
    Column::left(12),
];

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Comparison { machine, theirs, ours, members, rounds, seconds, keys, watchers, lines } = self;
        writeln!(
            f,
            "theirs: {} ({})\nours:   {} ({})",
            theirs.name, theirs.version, ours.name, ours.version
        )?;
        writeln!(f, "{machine}")?;
        writeln!(
            f,
            "{rounds} rounds, {seconds} s each load, {members} servers; many: {keys} keys, {watchers} watchers\n"
        )?;
        let header = table::cells(
            &MEASURES,
            &[&"MEASURE", &"UNIT", &"THEIRS", &"OURS", &"RATIO (MIN-MAX)", &"TARGETS", &"REACHED"],
        );
        f.write_str(&table::row(&NAME, &[&"WHAT", &header]))?;
        let mut row = "";
        for line in lines {
            let name: &str = if line.row == row { "" } else { &line.row };
            row = &line.row;
            f.write_str(&table::row(&NAME, &[&name, line]))?;
        }
        Ok(())
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let median = |spread: Option<Spread>| spread.map_or("-".to_owned(), |spread| short(spread.median));
        let ratio = self.ratio.map_or("-".to_owned(), |Spread { min, median, max }| {
            format!("{}x ({}-{})", short(median), short(min), short(max))
        });
        let unit = if self.absolute { "" } else { "x" };
        let targets =
            self.targets.map_or(String::new(), |(must, stretch)| format!("{must}{unit} / {stretch}{unit}"));
        let (theirs, ours) = (median(self.theirs), median(self.ours));
        let reached = self.reached.as_deref().unwrap_or_default();
        f.write_str(&table::cells(
            &MEASURES,
            &[&self.measure, &self.unit, &theirs, &ours, &ratio, &targets, &reached],
        ))?;
        self.notes.iter().try_for_each(|note| write!(f, " [{}]", note.replace('\n', " ")))
    }
}

/// Three digits that matter.
fn short(value: f64) -> String {
    match value.abs() {
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size > 0.0 && size < 0.1 => format!("{value:.4}"),
        _ => format!("{value:.2}"),
    }
}
