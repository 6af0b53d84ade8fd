//! `cluster` and `check-cluster`: runs seeds side by side, checks their histories, and writes the reports.

use std::fs;
use std::path::Path;
use std::time::Instant;

use jepsen_tests::cluster::check::check;
use jepsen_tests::cluster::history::{History, VERSION, seconds};
use jepsen_tests::report::{self, ClusterReport, IndexRow};
use parking_lot::Mutex;
use skiff_test_support::{Fault, Rng};
use skiff_testbed::require;

use super::experiment;
use super::fleet::check_machine;
use super::options::{Datastore, Options, name};

pub(super) const HISTORY: &str = "history.json";

/// Returns whether every run passed.
///
/// # Errors
/// When none failed, but one could not be done or missed its planted bug.
pub(crate) fn run_seeds(options: &Options) -> Result<bool, Fault> {
    check_machine()?;
    options.common.binary()?;
    let out = options.common.create_out("cluster")?;
    let fresh = Rng::seed_from_env("SKIFF_JEPSEN_SEED");
    let seeds = options.seeds.clone().unwrap_or(fresh..=fresh);
    let runs = seeds.flat_map(|seed| options.datastore.iter().map(move |datastore| (*datastore, seed)));
    let (runs, results) = (Mutex::new(runs.enumerate()), Mutex::new(Vec::new()));
    let next = || runs.lock().next();
    std::thread::scope(|scope| {
        for _ in 0..options.jobs {
            scope.spawn(|| {
                while let Some((index, (datastore, seed))) = next() {
                    let label = format!("{}-{seed}", name(&datastore));
                    // The testbed panics where a host cannot be set up.
                    let passed =
                        std::panic::catch_unwind(|| run_seed(options, datastore, seed, &out.join(&label)));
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
    require(undecided == 0 || (failed > 0 && options.plant.is_none()), "see the runs marked NO VERDICT")?;
    Ok(failed == 0)
}

fn run_seed(options: &Options, datastore: Datastore, seed: u64, out: &Path) -> Result<bool, Fault> {
    let began = Instant::now();
    fs::create_dir(out)?;
    let history = experiment::run(options, datastore, seed, out)?;
    fs::write(out.join(HISTORY), serde_json::to_vec(&history)?)?;
    let (passed, text) = judge(&history, Some(out))?;
    println!("{text}  took {:.0?}", began.elapsed());
    require(
        options.plant.is_none() || experiment::has_anomaly(&history, options.plant),
        "the planted bug was not found",
    )?;
    Ok(passed)
}

/// Checks a saved history; returns whether it passes.
pub(crate) fn check_file(file: &Path, out: Option<&Path>) -> Result<bool, Fault> {
    let read = || -> Result<History, Fault> {
        let history: History = serde_json::from_slice(&fs::read(file)?)?;
        require(history.version == VERSION, format_args!("unsupported version {}", history.version))?;
        Ok(history)
    };
    let (passed, text) = judge(&read().map_err(|error| format!("{}: {error}", file.display()))?, out)?;
    print!("{text}");
    Ok(passed)
}

/// Whether a history passes, and the lines that say why.
fn judge(history: &History, out: Option<&Path>) -> Result<(bool, String), Fault> {
    let verdicts = check(history);
    let report = ClusterReport { history, verdicts: &verdicts };
    if let Some(out) = out {
        fs::create_dir_all(out)?;
        report.write(out)?;
    }
    let problems = report.problems();
    let mut text = format!("{}: {}\n", history.title, if problems.is_empty() { "passed" } else { "FAILED" });
    for fault in &history.faults {
        let [start, end, recovered] = [fault.start, fault.end, fault.recovered].map(seconds);
        text += &format!(
            "  {} of {}: {start:.0} to {end:.0} s, recovery until {recovered:.0} s\n",
            fault.kind, fault.detail
        );
    }
    for verdict in &verdicts {
        text += &format!("  {}: {} anomalies in {}\n", verdict.checker, verdict.found, verdict.checked);
    }
    text.extend(problems.iter().map(|problem| format!("  WRONG: {problem}\n")));
    if !problems.is_empty() {
        text += &format!("  to reproduce: {}\n", history.replay);
    }
    Ok((problems.is_empty(), text))
}
