//! Reports for the eye.

use std::fmt;

use skiff_console::table::{self, Column};

use super::{Figures, Report, Run};

const CLIENTS: [Column; 1] = [Column::right(7)];
const LATENCY: Column = Column::right(9);
const FIGURES: [Column; 9] = [
    Column::left(9),
    Column::right(10),
    Column::right(7),
    Column::right(10),
    LATENCY,
    LATENCY,
    LATENCY,
    LATENCY,
    LATENCY,
];
const FOOTPRINT: [Column; 3] = [Column::right(7), Column::right(12), Column::right(12)];

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { workload, endpoints, machine, runs } = self;
        writeln!(f, "{workload} on {}; latencies in microseconds", endpoints.join(", "))?;
        writeln!(f, "{machine}\n")?;
        f.write_str(&table::row(&CLIENTS, &[&"CLIENTS", &Figures::header()]))?;
        for run in runs {
            write!(f, "{run}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for figures in &self.operations {
            f.write_str(&table::row(&CLIENTS, &[&self.clients, figures]))?;
        }
        if self.operations.len() > 1 {
            f.write_str(&table::row(&CLIENTS, &[&self.clients, &self.total]))?;
        }
        for (failure, count) in &self.failures {
            writeln!(f, "        {count} failed: {failure}")?;
        }
        if self.missed > 0 {
            writeln!(
                f,
                "        {} scheduled requests were not sent: all clients were waiting for responses",
                self.missed
            )?;
        }
        if self.missing_events > 0 {
            writeln!(f, "        {} events were not received", self.missing_events)?;
        }
        if !self.footprint.is_empty() {
            let header = table::cells(&FOOTPRINT, &[&"SECOND", &"MEMORY, MiB", &"DISK, MiB"]);
            writeln!(f, "\n{header}  (maximum since the previous line)")?;
        }
        for point in &self.footprint {
            let size = |mib: Option<f64>| mib.map_or("-".to_owned(), |mib| format!("{mib:.0}"));
            let second = format!("{:.0}", point.second);
            f.write_str(&table::row(&FOOTPRINT, &[&second, &size(point.memory_mib), &size(point.disk_mib)]))?;
        }
        Ok(())
    }
}

impl Figures {
    /// The names of the columns that they are displayed in.
    pub(crate) fn header() -> String {
        table::cells(
            &FIGURES,
            &[&"REQUEST", &"COUNT", &"ERRORS", &"PER SECOND", &"P50", &"P90", &"P99", &"P99.9", &"MAX"],
        )
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let latency = &self.latency_us;
        let [rate, p50, p90, p99, p99_9, max] =
            [self.per_second, latency.p50, latency.p90, latency.p99, latency.p99_9, latency.max]
                .map(|value| format!("{value:.0}"));
        f.write_str(&table::cells(
            &FIGURES,
            &[&self.operation, &self.requests, &self.errors, &rate, &p50, &p90, &p99, &p99_9, &max],
        ))
    }
}
