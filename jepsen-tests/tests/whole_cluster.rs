//! Short runs on three servers and two agents with pods. They need root.

use std::process::Command;

#[test]
fn the_quick_check_ends_with_the_path_of_its_report() {
    let folder = tempfile::tempdir().expect("a folder");
    let [consistency, ..] = skiff_test_support::docs::blocks::<3>("benchmarks.md");
    // The page's command, with the programs that are built already in place of a new build of them.
    let built = tempfile::tempdir().expect("a folder");
    let programs = std::path::Path::new(env!("CARGO_BIN_EXE_jepsen-tests")).parent().expect("a folder");
    std::os::unix::fs::symlink(programs, built.path().join("quick")).expect("a link");
    let mut shell = Command::new("sh");
    shell.args(["-ec", &consistency.join("\n")]).current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    shell
        .env_remove("MAKELEVEL")
        .env("MAKEFLAGS", format!("WITH_ROCKSDB=true CARGO_TARGET_DIR={}", built.path().display()));
    let run = shell
        .env("ARGS", format!("--time=2s --seed=1 --out {}", folder.path().display()))
        .output()
        .expect("it starts");
    let said = String::from_utf8_lossy(&run.stdout);
    assert!(run.status.success(), "{said}{}", String::from_utf8_lossy(&run.stderr));
    let path = said.lines().last().and_then(|line| line.strip_prefix("report: ")).expect("the path");
    let page = std::fs::read_to_string(path).expect("the report");
    let links: Vec<&str> = page.split("href=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert_eq!(links.len(), 4, "{said}");
    assert!(links.iter().all(|link| folder.path().join(link).exists()), "{links:?}");
}

/// The exit status and the output of the program.
fn run(arguments: &[&str]) -> (Option<i32>, String) {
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
fn a_pod_that_runs_twice_is_found_soak() {
    find("force-delete", "resident-0 started on");
}

#[test]
fn every_nemesis_is_survived_soak() {
    let (status, output) = run(&["cluster", "--datastore=raft,postgres", "--seeds=1-5"]);
    assert_eq!(status, Some(0), "{output}");
}

#[test]
fn the_benchmark_fails_a_server_with_every_role_soak() {
    let (status, output) = run(&["bench-failover", "--nemesis=kill", "--server=leader"]);
    assert_eq!(status, Some(0), "{output}");
    assert!(output.contains("(Raft leader, controllers, address, agent) |"), "{output}");
}
