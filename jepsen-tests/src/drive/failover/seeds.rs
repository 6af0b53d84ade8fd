//! Runs seeds side by side, checks their histories, and sums up the outages.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::BufReader;
use std::path::Path;
use std::time::Instant;

use clap::ValueEnum;
use jepsen_tests::failover::{Outage, outages};
use jepsen_tests::report::Report;
use jepsen_tests::{check, history};
use parking_lot::Mutex;
use skiff_test_support::needs::Need;
use skiff_test_support::{Fault, Rng};
use skiff_testbed::require;

use super::options::{Kind, Options};
use super::plan::Plan;
use super::run::{HISTORY, run};
use crate::drive::batch::{self, name};

const MISSED: &str = "the planted bug was not found";

/// Returns whether every run passed.
///
/// # Errors
/// When none failed, but one could not be done or missed its planted bug.
pub(crate) fn run_seeds(options: &Options) -> Result<bool, Fault> {
    let mut kinds = options.database.clone();
    if kinds.is_empty() {
        kinds.extend(Kind::value_variants().iter().filter(|kind| Plan::new(options, **kind, 1).is_ok()));
        require(!kinds.is_empty(), "no database has this --route with this --nemesis")?;
    }
    let fresh = Rng::seed_from_env("SKIFF_JEPSEN_SEED");
    let seeds = options.seeds.clone().unwrap_or(fresh..=fresh);
    let plans = seeds.flat_map(|seed| kinds.iter().map(move |kind| Plan::new(options, *kind, seed)));
    let plans = plans.collect::<Result<Vec<_>, _>>()?;
    plans.iter().flat_map(Plan::needs).try_for_each(Need::check)?;
    let binary = batch::binary(options.binary.clone())?;
    let out = batch::create_out(options.out.clone(), "sql-failover")?;

    let figures = Mutex::new(BTreeMap::<_, Vec<f64>>::new());
    let runs = plans.iter().map(|plan| (format!("{}-{}", name(&plan.kind), plan.seed), plan));
    let passed = batch::run(runs, options.jobs, &out, options.plant.is_some(), |plan, out| {
        let (passed, outages) = run_seed(plan, &binary, out)?;
        for outage in outages {
            figures
                .lock()
                .entry((outage.after, plan.title()))
                .or_default()
                .push(outage.seconds.unwrap_or(f64::INFINITY));
        }
        Ok(passed)
    });
    let table = table(figures.into_inner());
    print!("\n{table}");
    fs::write(out.join("outages.md"), table)?;
    passed
}

fn run_seed(plan: &Plan<'_>, binary: &Path, out: &Path) -> Result<(bool, Vec<Outage>), Fault> {
    let began = Instant::now();
    fs::create_dir(out)?;
    let mut ran = run(plan, binary, out)?;
    let history = history::read(BufReader::new(File::open(out.join(HISTORY))?))?;
    let (verdicts, outages) = (check::check(&history), outages(&history));
    let lost = verdicts.iter().any(|verdict| verdict.found.contains_key(&check::Kind::LostElement));
    let missed = plan.options.plant.is_some() && !lost;
    ran.failures.extend(missed.then(|| MISSED.to_owned()));
    let report = Report { history: &history, verdicts: &verdicts, faults: &ran.failures };
    report.write(out)?;

    let verdict = if report.is_well() { "passed" } else { "FAILED" };
    let mut lines = vec![format!("{}, seed {}: {verdict}", plan.title(), plan.seed), plan.replay()];
    for Outage { after, nemesis, seconds, .. } in &outages {
        let when = seconds.map_or("no writes".to_owned(), |seconds| format!("writes {seconds:.1} s"));
        lines.push(format!("{nemesis}: {when} after the {after}"));
    }
    for verdict in &verdicts {
        let found: u64 = verdict.found.values().sum();
        let note = verdict.notes.first().map(|note| format!("; {note}")).unwrap_or_default();
        lines.push(format!("{}: {found} anomalies in {}{note}", verdict.checker, verdict.judged));
        lines.extend(
            verdict.anomalies.first().map(|anomaly| format!("WRONG: {}: {}", anomaly.kind, anomaly.message)),
        );
    }
    lines.extend(ran.failures.iter().map(|failure| format!("WRONG: {failure}")));
    lines.push(format!("took {:.0?}; servers exited {} times by themselves", began.elapsed(), ran.exits));
    println!("{}", lines.join("\n  "));
    require(!missed, MISSED)?;
    Ok((report.is_well(), outages))
}

/// The seconds of the outages, by what they followed and by set-up, in Markdown.
fn table(figures: BTreeMap<(String, String), Vec<f64>>) -> String {
    let mut table =
        "| Writes work after a | Database | Samples | Median | Longest |\n|---|---|---|---|---|\n".to_owned();
    for ((after, title), mut seconds) in figures {
        seconds.sort_by(f64::total_cmp);
        let count = seconds.len();
        table += &format!(
            "| {after} | {title} | {count} | {:.1} s | {:.1} s |\n",
            seconds[count / 2],
            seconds[count - 1]
        );
    }
    table
}
