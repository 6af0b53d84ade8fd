//! A seeded property test of the workload controllers, under lagging caches, refused requests, lost responses and
//! changes of leader. A real `Manager` runs on paused time against a model of the API server, and each write is checked
//! against what upstream's controllers promise under the same faults.
//!
//! * `world`: the agenda of one run, its faults, and its user.
//! * `api`, `record`, `cache`, `loopback`: the model of the API server.
//! * `kubelet`: the statuses of pods.
//! * `workloads`: the specs and promises of each kind.
//!
//! Not covered is what reads the wall clock, which cannot be paused: `minReadySeconds`, deadlines, and the back-off
//! after a failed pod.

mod api;
mod cache;
mod kubelet;
mod loopback;
mod record;
mod workloads;
mod world;

use skiff_test_support::settings::{number, scaled};

use self::record::Kind;
use self::workloads::Promise;
use self::world::run;

/// A seed's remainder picks its workload.
const WORKLOADS: [Kind; 4] = [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet, Kind::Job];
/// A planted bug must be found within so many seeds of its workload.
const MAX_SEEDS_TO_FIND: u64 = 300;

fn workload_of(seed: u64) -> Kind {
    WORKLOADS[(seed % WORKLOADS.len() as u64) as usize]
}

#[test]
fn workload_controllers_keep_their_promises_under_faults() {
    let first: u64 = number("SKIFF_CONTROLLERS_SEED", 0);
    let mut failures = Vec::new();
    for seed in first..first + number("SKIFF_CONTROLLERS_SEEDS", scaled(40, 10_000)) {
        let outcome = run(workload_of(seed), seed, None);
        if let Err(promise) = outcome.verdict {
            if failures.is_empty() {
                println!("{}", outcome.trace);
            }
            failures.push(format!("SKIFF_CONTROLLERS_SEED={seed} SKIFF_CONTROLLERS_SEEDS=1: {promise:?}"));
        }
    }
    assert!(failures.is_empty(), "broken promises; the first one's trace is above:\n{}", failures.join("\n"));
}

#[test]
fn a_seed_determines_its_run() {
    for seed in 0..scaled(4, 200) {
        let trace = || run(workload_of(seed), seed, None).trace;
        assert_eq!(trace(), trace(), "seed {seed}");
    }
}

fn assert_found(kind: Kind, bug: &str, promise: Promise) {
    let found = (0..MAX_SEEDS_TO_FIND).find(|seed| run(kind, *seed, Some(bug)).verdict == Err(promise));
    let seed = found.unwrap_or_else(|| panic!("no seed finds {bug}"));
    println!("seed {seed} finds {bug}");
    assert_eq!(run(kind, seed, None).verdict, Ok(()), "it fails without the bug too");
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "only a debug build can plant bugs")]
fn a_rollout_that_trusts_a_stale_status_is_found() {
    assert_found(Kind::Deployment, "rollout-trusts-stale-status", Promise::MaxUnavailable);
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "only a debug build can plant bugs")]
fn a_held_scale_down_that_gives_up_claims_is_found() {
    assert_found(Kind::StatefulSet, "held-scale-down-gives-up-claims", Promise::ClaimIsKept);
}
