//! The metrics that are derived from a summary, in Prometheus's text format.
//!
//! They carry the time of each sample, from which metrics-server computes rates, and exist only for the
//! length of a scrape; so they are written directly rather than kept in a registry.

mod cadvisor;
mod resource;
mod volumes;

use std::fmt::Write;

use skiff_kube::meta::Time;
use skiff_stats::{CpuStats, MemoryStats};

pub(crate) use cadvisor::cadvisor;
pub(crate) use resource::resource;
pub(crate) use volumes::kubelet;

pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A value and when it was measured.
type Sample<'a> = (f64, Option<&'a Time>);

/// Labels as they stand between the braces.
fn labels(pairs: &[(&str, &str)]) -> String {
    let escape = |value: &str| value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
    pairs.iter().map(|(name, value)| format!("{name}=\"{}\"", escape(value))).collect::<Vec<_>>().join(",")
}

fn cpu_seconds(cpu: Option<&CpuStats>) -> Option<Sample<'_>> {
    Some((cpu?.usage_core_nano_seconds? as f64 / 1e9, Some(&cpu?.time)))
}

fn memory(memory: Option<&MemoryStats>, figure: fn(&MemoryStats) -> Option<u64>) -> Option<Sample<'_>> {
    Some((figure(memory?)? as f64, Some(&memory?.time)))
}

#[derive(Default)]
struct Exposition(String);

impl Exposition {
    /// Writes a family, unless it has no sample. It is a counter if its name ends in `_total`, but for inodes.
    fn family<'a, L: AsRef<str>>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (L, Option<Sample<'a>>)>,
    ) {
        let kind =
            if name.ends_with("_total") && !name.ends_with("_inodes_total") { "counter" } else { "gauge" };
        let known = series.into_iter().filter_map(|(labels, sample)| Some((labels, sample?)));
        for (index, (labels, (value, time))) in known.enumerate() {
            if index == 0 {
                let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
            }
            let _ = match labels.as_ref() {
                "" => write!(self.0, "{name} {value}"),
                labels => write!(self.0, "{name}{{{labels}}} {value}"),
            };
            let _ = match time {
                Some(time) => writeln!(self.0, " {}", time.0.as_millisecond()),
                None => writeln!(self.0),
            };
        }
    }

    fn single(&mut self, name: &str, help: &str, value: f64) {
        self.family(name, help, [("", Some((value, None)))]);
    }

    fn scrape_error(&mut self, name: &str, failed: bool) {
        self.single(name, "1 if the stats could not be read, else 0.", f64::from(u8::from(failed)));
    }
}
