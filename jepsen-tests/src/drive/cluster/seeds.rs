//! `cluster` and `check-cluster`: runs seeds side by side, checks their histories, and writes the reports.

use std::fs;
use std::path::Path;
use std::time::Instant;

use jepsen_tests::cluster::check::check;
use jepsen_tests::cluster::history::{History, VERSION, seconds};
use jepsen_tests::report::ClusterReport;
use skiff_test_support::{Fault, Rng};
use skiff_testbed::require;

use super::experiment;
use super::fleet::check_machine;
use super::options::{Datastore, Options, name};
use crate::drive::batch;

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
    let runs = runs.map(|(datastore, seed)| (format!("{}-{seed}", name(&datastore)), (datastore, seed)));
    batch::run(runs, options.jobs, &out, options.plant.is_some(), |(datastore, seed), out| {
        run_seed(options, datastore, seed, out)
    })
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
