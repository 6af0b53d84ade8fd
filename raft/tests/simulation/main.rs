//! Whole members on simulated clocks, networks and disks.
//!
//! One thread runs everything, so that a seed is one history, to the byte. Each
//! seed makes its own trouble; what clients and watchers are told is judged by
//! revision; then all faults end, and the members must be well again.
//!
//! ```text
//! cargo test -p skiff-raft --test simulation                     some seeds
//! SKIFF_SIM_MINUTES=60 cargo test -p skiff-raft --test simulation -- --ignored soak
//! SKIFF_SIM_SEED=7 cargo test -p skiff-raft --test simulation replay -- --nocapture
//! ```
//!
//! A seed that fails prints itself, with the faults it takes (`SKIFF_SIM_FAULTS`
//! leaves out the others), and becomes one of [`REGRESSIONS`].

mod clients;
mod endpoint;
mod failover;
mod fuse;
mod history;
mod judge;
mod machine;
mod minimise;
mod net;
mod oracle;
mod planted;
mod run;
mod schedule;
mod steady;
mod trace;
mod world;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::{Duration, Instant};

use skiff_test_support::settings::scaled;

use crate::minimise::minimise;
use crate::planted::Planted;
use crate::run::{Report, run};
use crate::schedule::Schedule;
use crate::trace::Trace;

/// Seeds that once found a bug.
const REGRESSIONS: &[u64] = &[4_787_230_919_779_197_286, 4_787_230_919_779_197_300];

/// Seeds within which a planted bug has to be found.
const PLANTED_SEEDS: u64 = 12;

/// A number out of the environment.
fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")))
}

/// Runs a seed; says all about it where it fails.
fn try_seed(seed: u64) -> Report {
    let schedule = Schedule::new(seed);
    run(seed, &schedule, None, &Trace::default()).unwrap_or_else(|wrong| {
        eprintln!("seed {seed}: {wrong}\nlooking for the faults it takes");
        let (kept, wrong) = minimise(seed, &schedule, None, wrong);
        let mut text =
            format!("seed {seed} fails: {wrong}\n{} machines, {} first\n", schedule.machines, schedule.first);
        for at in &kept {
            let _ = writeln!(text, "  {at}: {}", schedule.events[*at]);
        }
        let kept: Vec<String> = kept.iter().map(ToString::to_string).collect();
        panic!("{text}replay: SKIFF_SIM_SEED={seed} SKIFF_SIM_FAULTS={}", kept.join(","));
    })
}

#[test]
fn a_seed_is_one_history() {
    for seed in 100..scaled(101, 103) {
        let schedule = Schedule::new(seed);
        let runs = [Trace::with_text(), Trace::with_text()].map(|trace| {
            let report = run(seed, &schedule, None, &trace);
            (report, trace)
        });
        let [(one, first), (two, second)] = runs;
        if first.sum() != second.sum() {
            let (first, second) = (first.text(), second.text());
            let (mut a, mut b) = (first.lines(), second.lines());
            let differs = std::iter::from_fn(|| Some((a.next(), b.next())))
                .take_while(|(a, b)| a.is_some() || b.is_some());
            let (place, (a, b)) = differs.enumerate().find(|(_, (a, b))| a != b).expect("a difference");
            panic!("seed {seed} has two histories, from line {place} on:\n{a:?}\n{b:?}");
        }
        assert_eq!(one, two);
    }
}

#[test]
fn members_survive_any_trouble() {
    let mut sum = Report::default();
    let count = number("SKIFF_SIM_SEEDS").unwrap_or(scaled(6, 20));
    for seed in REGRESSIONS.iter().copied().chain(0..count) {
        add(&mut sum, try_seed(seed));
    }
    eprintln!("{count} seeds: {sum:?}");
    assert!(sum.snapshots > 0, "no snapshot was ever sent");
    assert!(sum.answered > sum.operations / 2, "most requests failed: {sum:?}");
    let missed = fuse::not_reached();
    assert!(missed.is_empty(), "nothing is ever cut short at {missed:?}");
}

fn add(sum: &mut Report, one: Report) {
    sum.millis += one.millis;
    sum.operations += one.operations;
    sum.answered += one.answered;
    sum.revisions += one.revisions;
    sum.snapshots += one.snapshots;
}

#[test]
fn planted_bugs_are_found() {
    for planted in Planted::ALL {
        let found = (0..PLANTED_SEEDS).find_map(|seed| {
            let wrong = run(seed, &Schedule::new(seed), Some(planted), &Trace::default()).err()?;
            Some((seed, wrong))
        });
        let (seed, wrong) = found.unwrap_or_else(|| panic!("{planted:?} was not found"));
        let wrong: String = wrong.chars().take(300).collect();
        eprintln!("{planted:?}: found by seed {seed}: {wrong}");
    }
}

/// `SKIFF_SIM_SEED`, with its whole trace; `SKIFF_SIM_FAULTS` names the faults
/// to keep.
#[test]
fn replay() {
    let Some(seed) = number("SKIFF_SIM_SEED") else { return };
    let mut schedule = Schedule::new(seed);
    if let Ok(kept) = std::env::var("SKIFF_SIM_FAULTS") {
        let places = kept.split(',').filter(|at| !at.is_empty()).map(|at| at.parse().expect("a place"));
        schedule = schedule.only(&places.collect::<BTreeSet<usize>>());
    }
    if std::env::var_os("SKIFF_TEST_LOG").is_some() {
        let _ = tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).with_ansi(false).try_init();
    }
    let trace = Trace::with_text();
    let outcome = run(seed, &schedule, None, &trace);
    println!("{}", trace.text());
    println!("{schedule:#?}");
    println!("{:?}", outcome.expect("all to be well"));
}

/// New seeds for `SKIFF_SIM_MINUTES`, on every processor.
#[test]
#[ignore = "runs for as long as it is told to"]
fn soak() {
    let minutes = number("SKIFF_SIM_MINUTES").unwrap_or(10);
    let first = number("SKIFF_SIM_SEED").unwrap_or_else(rand::random);
    let deadline = Instant::now() + Duration::from_secs(60 * minutes);
    let next = std::sync::atomic::AtomicU64::new(first);
    let sums: Vec<(u64, Report)> = std::thread::scope(|scope| {
        let work = || {
            let (mut count, mut sum) = (0, Report::default());
            while Instant::now() < deadline {
                add(&mut sum, try_seed(next.fetch_add(1, std::sync::atomic::Ordering::Relaxed)));
                count += 1;
            }
            (count, sum)
        };
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        running.into_iter().map(|thread| thread.join().expect("no seed fails")).collect()
    });
    let mut all = Report::default();
    sums.iter().for_each(|(_, sum)| add(&mut all, *sum));
    let count: u64 = sums.iter().map(|(count, _)| count).sum();
    println!("{count} seeds from {first}, {} simulated minutes: {all:?}", all.millis / 60_000);
}
