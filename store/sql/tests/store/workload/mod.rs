//! Random workloads compared with a model: transactions of several keys, deletes, leases, bursts of
//! compaction and restarts, on several servers of one database.
//!
//! A seed fixes the requests and the server that gets each; only the timing of background work varies.
//! `SKIFF_SQL_SEED` is the first seed and `SKIFF_SQL_SEEDS` their number. `FAILPOINTS` counts as it
//! does for the binary.

mod model;
mod run;

use crate::base::Base;

crate::on_each! { every_replica_matches_the_model }

/// In the message of every failed comparison.
const DIVERGED: &str = "diverged from the model";
const SEEDS: u64 = 2;

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

async fn every_replica_matches_the_model(base: Base) {
    if let Ok(failpoints) = std::env::var("FAILPOINTS") {
        skiff_store::failpoint::configure(&failpoints).expect("failpoints");
    }
    let first = variable("SKIFF_SQL_SEED").unwrap_or_else(|| u64::from(rand::random::<u32>()));
    for seed in first..first + variable("SKIFF_SQL_SEEDS").unwrap_or(SEEDS) {
        println!("to replay: SKIFF_SQL_SEED={seed} SKIFF_SQL_SEEDS=1");
        run::run(&Base::new(base.kind()).await, seed).await;
    }
}

/// Runs the workload in a process of its own, because a failpoint counts for a whole process.
#[cfg(debug_assertions)]
#[test]
fn a_replica_that_compacts_ahead_of_the_database_is_found() {
    let bug = skiff_store::failpoint::Bug::SqlReplicaCompactsAhead.name();
    let output = std::process::Command::new(std::env::current_exe().expect("this program"))
        .args(["--exact", "workload::sqlite::every_replica_matches_the_model"])
        .env("FAILPOINTS", format!("{bug}=return"))
        // The bug is a race, which not every seed wins. The run ends at the first that does.
        .envs([("SKIFF_SQL_SEED", "0"), ("SKIFF_SQL_SEEDS", "40")])
        .output()
        .expect("the workload starts");
    let said =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    let found = said.lines().find(|line| line.contains(DIVERGED));
    assert!(!output.status.success() && found.is_some(), "{bug} was not found:\n{said}");
    println!("{}", found.unwrap_or_default());
}
