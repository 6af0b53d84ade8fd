//! Many seeds side by side: the flags that such commands share, their threads and their index page.

use std::fs;
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::ValueEnum;
use jepsen_tests::report::{self, IndexRow};
use parking_lot::Mutex;
use skiff_test_support::{Fault, tools};
use skiff_testbed::require;

const MAX_SEEDS: u64 = 10_000;

/// Does each run, with the directory of its label. Returns whether every run passed.
///
/// # Errors
/// When none failed, but one could not be done; with a `planted` bug, also when others failed.
pub(super) fn run<T>(
    runs: impl Iterator<Item = (String, T)> + Send,
    jobs: u8,
    out: &Path,
    planted: bool,
    work: impl Fn(T, &Path) -> Result<bool, Fault> + Sync,
) -> Result<bool, Fault> {
    let (runs, results) = (Mutex::new(runs.enumerate()), Mutex::new(Vec::new()));
    let next = || runs.lock().next();
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some((index, (label, run))) = next() {
                    // The testbed panics where a host cannot be set up.
                    let passed = catch_unwind(AssertUnwindSafe(|| work(run, &out.join(&label))));
                    let passed = passed.unwrap_or_else(|_| Err("the harness panicked".into()));
                    let passed = passed.inspect_err(|error| println!("{label}: NO VERDICT: {error}")).ok();
                    results.lock().push((index, label, passed));
                }
            });
        }
    });

    let mut results = results.into_inner();
    results.sort();
    let rows = results.iter().map(|(_, label, passed)| IndexRow {
        about: label.clone(),
        passed: *passed == Some(true),
        link: Some(format!("{label}/{}", report::PAGE)).filter(|link| out.join(link).exists()),
    });
    fs::write(out.join(report::PAGE), report::index(&rows.collect::<Vec<_>>()))?;
    let [passed, failed, undecided] = [Some(true), Some(false), None]
        .map(|kind| results.iter().filter(|(.., passed)| *passed == kind).count());
    println!("{passed} passed, {failed} failed, {undecided} without a verdict");
    println!("report: {}", out.join(report::PAGE).display());
    require(undecided == 0 || (failed > 0 && !planted), "see the runs marked NO VERDICT")?;
    Ok(failed == 0)
}

/// The skiff binary to test.
pub(super) fn binary(given: Option<PathBuf>) -> Result<PathBuf, Fault> {
    let binary = given.unwrap_or(std::env::current_exe()?.with_file_name("skiff"));
    let missing = |error| format!("{}: {error}: run `cargo build`, or specify --binary", binary.display());
    Ok(binary.canonicalize().map_err(missing)?)
}

/// Creates the directory for the results, which must be empty.
pub(super) fn create_out(given: Option<PathBuf>, label: &str) -> Result<PathBuf, Fault> {
    let default = format!("jepsen/{label}-{}", SystemTime::UNIX_EPOCH.elapsed()?.as_millis());
    let out = std::path::absolute(given.unwrap_or(tools::build_dir().join(default)))?;
    std::fs::create_dir_all(&out).map_err(|error| format!("{}: {error}", out.display()))?;
    if out.read_dir()?.next().is_some() {
        return Err(format!("{} is not empty: specify a different --out", out.display()).into());
    }
    Ok(out)
}

/// A value as it is written on the command line.
pub(crate) fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Several of them.
pub(crate) fn names(values: &[impl ValueEnum]) -> String {
    values.iter().map(name).collect::<Vec<_>>().join(",")
}

/// The name and description of each value.
pub(super) fn describe<T: ValueEnum>() -> Vec<(String, String)> {
    let describe = |value: &T| Some((name(value), value.to_possible_value()?.get_help()?.to_string()));
    T::value_variants().iter().filter_map(describe).collect()
}

pub(super) fn seeds(text: &str) -> Result<RangeInclusive<u64>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse::<u64>(), last.parse::<u64>()) {
        (Ok(first), Ok(last)) if first <= last && last - first < MAX_SEEDS => Ok(first..=last),
        _ => Err(format!("expected a number, or an ascending range of at most {MAX_SEEDS}, such as 1-20")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_one_or_a_range_that_is_not_empty() {
        assert_eq!(seeds("7"), Ok(7..=7));
        assert_eq!(seeds("1-20"), Ok(1..=20));
        for text in ["", "2-1", "-1", "1-", "1-99999999"] {
            assert!(seeds(text).is_err(), "{text}");
        }
    }
}
