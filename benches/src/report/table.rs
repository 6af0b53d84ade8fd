//! Reports for the eye.

use std::fmt;

use super::{Figures, Report, Run};

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { workload, endpoints, machine, runs } = self;
        writeln!(f, "{workload} on {}; latencies in microseconds", endpoints.join(", "))?;
        writeln!(f, "{machine}\n")?;
        writeln!(
            f,
            "{:>7} {:<9} {:>10} {:>7} {:>10} {:>9} {:>9} {:>9} {:>9} {:>9}",
            "CLIENTS", "REQUEST", "COUNT", "ERRORS", "PER SECOND", "P50", "P90", "P99", "P99.9", "MAX"
        )?;
        for run in runs {
            write!(f, "{run}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for figures in &self.operations {
            writeln!(f, "{:>7} {figures}", self.clients)?;
        }
        if self.operations.len() > 1 {
            writeln!(f, "{:>7} {}", self.clients, self.total)?;
        }
        for (failure, count) in &self.failures {
            writeln!(f, "        {count} failed: {failure}")?;
        }
        if self.missed > 0 {
            writeln!(
                f,
                "        {} were due and not made: all clients were waiting for answers",
                self.missed
            )?;
        }
        if self.missing_events > 0 {
            writeln!(f, "        {} events did not come", self.missing_events)?;
        }
        if !self.footprint.is_empty() {
            writeln!(
                f,
                "\n{:>7} {:>12} {:>12}  (the most since the line before)",
                "SECOND", "MEMORY, MiB", "DISK, MiB"
            )?;
        }
        for point in &self.footprint {
            let told = |mib: Option<f64>| mib.map_or("-".to_owned(), |mib| format!("{mib:.0}"));
            writeln!(f, "{:>7.0} {:>12} {:>12}", point.second, told(point.memory_mib), told(point.disk_mib))?;
        }
        Ok(())
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let latency = &self.latency_us;
        write!(
            f,
            "{:<9} {:>10} {:>7} {:>10.0} {:>9.0} {:>9.0} {:>9.0} {:>9.0} {:>9.0}",
            self.operation,
            self.requests,
            self.errors,
            self.per_second,
            latency.p50,
            latency.p90,
            latency.p99,
            latency.p99_9,
            latency.max
        )
    }
}
