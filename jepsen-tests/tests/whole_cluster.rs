//! Short runs on three servers and two agents with pods. They need root.

use std::process::Command;

use skiff_test_support::needs::{Need, require};

/// The exit status and the output of the program.
fn run(arguments: &[&str]) -> (Option<i32>, String) {
    [Need::Pods, Need::Disks].into_iter().for_each(require);
    let output =
        Command::new(env!("CARGO_BIN_EXE_jepsen-tests")).args(arguments).output().expect("it starts");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// The run finds the anomaly, and so does a check of its saved history.
fn find(plant: &str, anomaly: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let out = dir.path().to_str().expect("a path");
    let live = run(&["cluster", "--seeds=1", "--grace-period=10s", "--plant", plant, "--out", out]);
    for (status, output) in [live, run(&["check-cluster", &format!("{out}/raft-1/history.json")])] {
        assert_eq!(status, Some(1), "{output}");
        assert!(output.contains(anomaly), "{output}");
    }
}

#[test]
fn an_agent_that_stays_with_a_server_without_its_datastore_is_found() {
    find("sticky-balancer", "n4 was healthy, and went NotReady");
}

#[test]
#[ignore = "run by make soak"]
fn a_pod_that_runs_twice_is_found_soak() {
    find("force-delete", "resident-0 started on");
}

#[test]
#[ignore = "run by make soak"]
fn every_nemesis_is_survived_soak() {
    let (status, output) = run(&["cluster", "--datastore=raft,postgres", "--seeds=1-5"]);
    assert_eq!(status, Some(0), "{output}");
}

#[test]
#[ignore = "run by make soak"]
fn the_benchmark_fails_a_server_with_every_role_soak() {
    let (status, output) = run(&["bench-failover", "--nemesis=kill", "--server=leader"]);
    assert_eq!(status, Some(0), "{output}");
    assert!(output.contains("(Raft leader, controllers, address, agent) |"), "{output}");
}
