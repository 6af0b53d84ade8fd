//! Short attacks, by the program that people run for hours.

use std::process::Command;

use serde_json::Value;
use skiff_test_support::needs::{Need, has, require};
use skiff_test_support::settings::{number, scaled};

/// Runs in which a bug must be found, and the seconds of each.
type Chance = (usize, u32);

const SURE: Chance = (1, 8);
/// The writes that a disk has lost may be some that nobody saw.
const LIKELY: Chance = (4, 20);
/// A compaction has to arrive while the one before it is at work.
const RACE: Chance = (6, 4);

/// Each bug, when it has to be found, and what goes on in the runs.
const PLANTED: [(&str, Chance, &[&str]); 11] = [
    (
        "replica-compacts-ahead",
        RACE,
        &["--target=kine-sqlite", "--workload=churn", "--nemesis=compact-burst"],
    ),
    // A read is stale only at a member that lags while the others commit. This seed partitions one from the rest
    // for over five seconds, which outlasts an election; other seeds may heal it before any client gets there.
    (
        "stale-read",
        SURE,
        &[
            "--target=skiff",
            "--workload=register",
            "--nemesis=partition-halves",
            "--clients=36",
            "--seed=708",
        ],
    ),
    ("lost-write", SURE, &["--target=kine-sqlite", "--workload=register", "--nemesis=none"]),
    ("repeated-write", SURE, &["--target=kine-sqlite", "--workload=queue", "--nemesis=none"]),
    ("split-batch", SURE, &["--target=kine-sqlite", "--workload=write-read", "--nemesis=none"]),
    ("lost-event", SURE, &["--target=kine-sqlite", "--workload=watch", "--nemesis=none"]),
    ("deaf-lease", SURE, &["--target=kine-sqlite", "--workload=lease", "--nemesis=none"]),
    ("repeated-revoke", SURE, &["--target=kine-sqlite", "--workload=lease", "--nemesis=none"]),
    ("reused-revision", SURE, &["--target=kine-sqlite", "--workload=register", "--nemesis=none"]),
    ("open-lock", SURE, &["--target=kine-sqlite", "--workload=lock", "--nemesis=none"]),
    ("lying-disk", LIKELY, &["--target=skiff", "--members=1", "--workload=register", "--nemesis=power"]),
];

/// How many of those `make test-all` plants; `make soak` plants all.
const IN_EVERY_RUN: usize = 7;

fn harness() -> Command {
    require(Need::Namespaces);
    Command::new(env!("CARGO_BIN_EXE_jepsen-tests"))
}

/// Each run has another workload and other faults, for `SKIFF_JEPSEN_SECONDS`; `SKIFF_JEPSEN_SEED` repeats them.
#[test]
fn no_target_shows_an_anomaly() {
    let optional = [
        ("etcd", Need::Etcd),
        ("kine-postgres", Need::Postgres),
        ("kine-mariadb", Need::MariaDb),
        ("kine-mysql", Need::MySql),
    ];
    let mut targets = vec!["skiff", "kine-sqlite"];
    targets.extend(optional.into_iter().filter(|(_, need)| has(*need)).map(|(target, _)| target));
    let seconds = number("SKIFF_JEPSEN_SECONDS", scaled(8, 20));
    let status = harness()
        .args([
            "soak",
            "--time=0s",
            &format!("--each={seconds}s"),
            &format!("--target={}", targets.join(",")),
        ])
        .status()
        .expect("the harness starts");
    assert!(status.success(), "{status}: the runs that went wrong, and how to repeat them, are above");
}

#[test]
fn planted_bugs_are_found() {
    find(&PLANTED[..IN_EVERY_RUN]);
}

#[test]
#[ignore = "run by make soak"]
fn planted_bugs_are_found_soak() {
    find(&PLANTED[IN_EVERY_RUN..]);
}

/// No write is ever lost in a workload without puts outside of transactions.
#[test]
fn a_planted_bug_that_is_not_found_fails_the_run() {
    let folder = tempfile::tempdir().expect("a folder");
    let run = harness()
        .args(["run", "--time=1s", "--target=kine-sqlite", "--workload=churn", "--nemesis=none"])
        .args(["--plant=lost-write", "--out"])
        .arg(folder.path())
        .output()
        .expect("the harness starts");
    let missed = "the planted bug lost-write was not found";
    assert!(run.status.code() == Some(2) && String::from_utf8_lossy(&run.stderr).contains(missed), "{run:?}");
    let page = std::fs::read_to_string(folder.path().join("report.html")).expect("a report");
    assert!(page.contains(missed) && !page.contains("No anomalies found"));
}

fn find(planted: &[(&str, Chance, &[&str])]) {
    let folder = tempfile::tempdir().expect("a folder");
    for &(plant, (runs, seconds), choice) in planted {
        if plant == "lying-disk" && !has(Need::Fuse) {
            continue;
        }
        let run = |attempt: usize| {
            let out = folder.path().join(format!("{plant}-{attempt}"));
            let (time, plant) = (format!("--time={seconds}s"), format!("--plant={plant}"));
            let mut run = harness();
            run.args(["run", &time, &plant, &format!("--out={}", out.display())]).args(choice);
            (run.output().expect("the harness starts"), out)
        };
        let found = (1..runs).map(run).find(|(run, _)| run.status.code() == Some(1));
        let (run, out) = found.unwrap_or_else(|| run(runs));
        let said = String::from_utf8_lossy(&run.stdout);
        let wrong = String::from_utf8_lossy(&run.stderr);
        assert_eq!(run.status.code(), Some(1), "{plant} was not found:\n{said}{wrong}");
        let summary = std::fs::read(out.join("summary.json")).expect("a summary");
        let summary: Value = serde_json::from_slice(&summary).expect("JSON");
        let verdicts = summary["verdicts"].as_array().expect("verdicts").iter();
        let found: Vec<&Value> = verdicts
            .map(|verdict| &verdict["found"])
            .filter(|found| **found != Value::from(serde_json::Map::new()))
            .collect();
        assert!(!found.is_empty(), "{plant}: no checker found it: {summary:#}");
        eprintln!("{plant}: found {found:?} in {}", summary["calls"]);
    }
}
