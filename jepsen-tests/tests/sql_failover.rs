//! Databases that fail over below `skiff kine`. These runs need root.

use std::process::Command;

use skiff_test_support::needs::{Need, require};

/// The output of the program, which must exit with `status`. Its reports stay if it does not.
fn run(status: i32, flags: &str) -> String {
    [Need::Pods, Need::Disks, Need::Patroni].into_iter().for_each(require);
    let out = skiff_test_support::Scratch::new("sql-failover");
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen-tests"));
    command.arg("sql-failover").args(flags.split(' ')).arg("--out").arg(out.path());
    let output = command.output().expect("it starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(status), "{text}");
    text
}

#[test]
fn commits_in_doubt_and_a_power_cut_under_patroni_lose_nothing() {
    let output = run(0, "--route=multi-host --replication=sync --nemesis=stall-terminate --kill=one");
    assert!(output.contains(" s after the promotion"), "{output}");
}

#[test]
#[ignore = "run by make soak"]
fn both_planted_losses_are_found_soak() {
    for plant in ["writes-to-fenced-primary", "trusts-visible-commit"] {
        let output = run(1, &format!("--plant={plant}"));
        assert!(output.contains("and is gone"), "{output}");
    }
}

#[test]
#[ignore = "run by make soak"]
fn every_database_survives_every_nemesis_soak() {
    [Need::Galera, Need::HaProxy, Need::PgBouncer].into_iter().for_each(require);
    run(0, "--seeds=1-20 --jobs=2");
}
