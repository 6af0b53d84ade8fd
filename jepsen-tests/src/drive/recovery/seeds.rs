//! Runs sequences side by side, shrinks those that fail, and writes the reports.

use std::fs;
use std::mem::discriminant;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use jepsen_tests::report;
use skiff_test_support::needs::Need;
use skiff_test_support::{Fault, Rng};
use skiff_testbed::{Lab, require};

use super::check::Violation;
use super::generate::draw;
use super::model::Model;
use super::options::{Datastore, Options};
use super::owner::Owner;
use super::shrink::shrink;
use super::site::{Site, TRANSCRIPT};
use super::step::{Step, text};
use crate::drive::batch::{self, name};

/// The seeds that search for a planted bug.
const PLANT_SEEDS: RangeInclusive<u64> = 1..=100;

struct Sequence {
    label: String,
    datastore: Datastore,
    steps: Vec<Step>,
}

/// Returns whether every run passed.
///
/// # Errors
/// When none failed, but one could not be done; or when none found the planted bug.
pub(crate) fn run_seeds(options: &Options) -> Result<bool, Fault> {
    let sequences = sequences(options)?;
    if options.dry_run {
        sequences.iter().for_each(|sequence| println!("{}: {}", sequence.label, text(&sequence.steps)));
        return Ok(true);
    }
    [Need::Pods, Need::SeaweedFs, Need::Postgres].into_iter().try_for_each(Need::check)?;
    let binary = batch::binary(options.binary.clone())?;
    let out = batch::create_out(options.out.clone(), "recovery")?;

    let runner = Runner { options, binary: &binary, found: AtomicBool::new(false) };
    let found = || runner.found.load(Ordering::Relaxed);
    let runs = sequences.iter().take_while(|_| !found()).map(|sequence| (sequence.label.clone(), sequence));
    let planted = options.plant.is_some();
    let passed = batch::run(runs, options.jobs, &out, planted, |sequence, out| runner.judge(sequence, out))?;
    require(!planted || found(), "the planted bug was not found")?;
    Ok(passed)
}

fn sequences(options: &Options) -> Result<Vec<Sequence>, Fault> {
    let fresh = Rng::seed_from_env("SKIFF_JEPSEN_SEED");
    let seeds =
        options.seeds.clone().unwrap_or(if options.plant.is_some() { PLANT_SEEDS } else { fresh..=fresh });
    let mut sequences = Vec::new();
    for &datastore in &options.datastore {
        let label = name(&datastore);
        if options.sequence.is_empty() {
            sequences.extend(seeds.clone().map(|seed| Sequence {
                label: format!("{label}-{seed}"),
                datastore,
                steps: draw(datastore, seed, options.steps),
            }));
        } else {
            let steps = Model::new(datastore).possible(options.sequence.iter().copied());
            let problem =
                format!("--sequence: on {label}, only these steps are possible: {:?}", text(&steps));
            require(steps == options.sequence, problem)?;
            sequences.push(Sequence { label, datastore, steps });
        }
    }
    Ok(sequences)
}

struct Runner<'a> {
    options: &'a Options,
    binary: &'a Path,
    /// Whether a run has found the planted bug.
    found: AtomicBool,
}

impl Runner<'_> {
    fn judge(&self, Sequence { label, datastore, steps }: &Sequence, out: &Path) -> Result<bool, Fault> {
        let began = Instant::now();
        let failure = self.run(*datastore, steps, out).err();
        let verdict = if failure.is_none() { "passed" } else { "FAILED" };
        let mut result = format!("{label}: {verdict} in {:.0?}: {}\n", began.elapsed(), text(steps));
        if let Some((count, violation)) = &failure {
            self.found.fetch_or(
                self.options.plant.is_some_and(|plant| plant.explains(violation)),
                Ordering::Relaxed,
            );
            result += &format!("  WRONG at step {count}: {violation}\n");
        }
        print!("{result}");
        if let Some((count @ 1.., violation)) = &failure {
            let replay = format!("{label}: {}\n", self.shrink(*datastore, &steps[..*count], violation, out));
            print!("{replay}");
            result += &replay;
        }
        let page = format!("{result}\n{}", fs::read_to_string(out.join(TRANSCRIPT))?);
        fs::write(out.join(report::PAGE), report::transcript(label, failure.is_none(), &page))?;
        fs::write(out.join("result.txt"), result)?;
        Ok(failure.is_none())
    }

    /// Returns a line with the command that shows a violation of this kind in the fewest steps.
    fn shrink(&self, datastore: Datastore, steps: &[Step], violation: &Violation, out: &Path) -> String {
        let mut runs = 0;
        let shortest = shrink(&Model::new(datastore), steps.to_vec(), self.options.shrink.into(), |steps| {
            runs += 1;
            let outcome = self.run(datastore, steps, &out.join(format!("shrink-{runs}")));
            outcome.is_err_and(|(_, found)| discriminant(&found) == discriminant(violation))
        });
        let plant = self.options.plant.map(|plant| format!(" --plant={}", name(&plant))).unwrap_or_default();
        format!(
            "to reproduce, after {runs} runs of shrinking: jepsen-tests recovery{plant} --datastore={} --sequence={}",
            name(&datastore),
            text(&shortest)
        )
    }

    /// Fails with the number of the step; 0 is the founding.
    fn run(&self, datastore: Datastore, steps: &[Step], out: &Path) -> Result<(), (usize, Violation)> {
        fs::create_dir(out).expect("a directory for the run");
        let lab = Lab::start();
        lab.inside(|| {
            let site = Site::new(&lab, self.binary, self.options.plant, out);
            let mut owner = Owner::found(site, Model::new(datastore)).map_err(|violation| (0, violation))?;
            steps
                .iter()
                .try_for_each(|step| owner.step(*step).map_err(|violation| (owner.model.steps, violation)))
        })
    }
}
