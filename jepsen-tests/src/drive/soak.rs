//! Many short runs, one after the other: each a process of its own, of another target and workload.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};

use skiff_test_support::{Fault, Rng};

use super::options::Soak;
use super::workload;

/// How runs of one target ended.
#[derive(Debug, Default)]
struct Tally {
    well: u64,
    wrong: u64,
    without: u64,
    time: Duration,
}

/// Runs until the time is over and each target had its turn; answers whether nothing was wrong.
///
/// # Errors
/// When a run cannot even be started.
pub(crate) fn soak(options: &Soak) -> Result<bool, Fault> {
    let seed = options.seed.unwrap_or_else(|| Rng::seed_from_env("SKIFF_JEPSEN_SEED"));
    println!("soak: --seed={seed}");
    let mut rng = Rng::new(seed);
    let end = Instant::now() + options.time;
    let mut tallies: BTreeMap<String, Tally> = BTreeMap::new();
    let mut wrong = Vec::new();
    for at in 0.. {
        if Instant::now() >= end && at >= options.target.len() {
            break;
        }
        // Targets take turns, so that each has its share however short the soak is.
        let target = options.target[at % options.target.len()].to_string();
        let workload = rng.pick(&workload::ALL).name;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg("run")
            .arg(format!("--target={target}"))
            .arg(format!("--workload={workload}"))
            .arg(format!("--nemesis={}", options.nemesis))
            .arg(format!("--time={}s", options.each.as_secs()))
            .arg(format!("--seed={}", rng.below(1_000_000_000)));
        let begun = Instant::now();
        let status = command.status()?;
        let tally = tallies.entry(target).or_default();
        tally.time += begun.elapsed();
        match status.code() {
            Some(0) => tally.well += 1,
            Some(1) => tally.wrong += 1,
            _ => tally.without += 1,
        }
        if !status.success() {
            wrong.push(format!("{status}: {command:?}"));
        }
    }
    for (target, tally) in &tallies {
        let Tally { well, wrong, without, time } = tally;
        let minutes = time.as_secs() / 60;
        println!(
            "{target}: {minutes} minutes, {well} runs passed, {wrong} failed, {without} without a verdict"
        );
    }
    wrong.iter().for_each(|run| println!("{run}"));
    Ok(wrong.is_empty())
}
