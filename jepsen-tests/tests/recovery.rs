//! Sequences of an owner's commands and mishaps. These runs need root.

use std::process::Command;

use skiff_test_support::needs::{Need, require};

/// The output of the program, which must exit with `status`. Its reports stay if it does not.
fn run(status: i32, flags: &str) -> String {
    [Need::Pods, Need::SeaweedFs, Need::Postgres].into_iter().for_each(require);
    let out = skiff_test_support::Scratch::new("recovery");
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen-tests"));
    command.arg("recovery").args(flags.split(' ')).arg("--out").arg(out.path());
    let output = command.output().expect("it starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(status), "{text}");
    text
}

#[test]
fn ten_drawn_steps_cost_neither_the_cluster_nor_its_backup() {
    let output = run(0, "--seed=1 --shrink=0");
    assert!(output.contains("1 passed"), "{output}");
}

#[test]
fn a_planted_bug_is_found_and_its_sequence_shrunk() {
    let output = run(1, "--plant=serves-empty-datastore --sequence=write:1,change-endpoint:1,write:1");
    assert!(output.contains("--sequence=change-endpoint:1\n"), "{output}");
}

#[test]
#[ignore = "run by make soak"]
fn seeds_pass_and_find_every_planted_bug_soak() {
    run(0, "--datastore=raft --seeds=1-100 --jobs=4");
    run(0, "--datastore=postgres --seeds=1-30 --jobs=4");
    for plant in ["prunes-foreign-snapshots", "serves-empty-datastore", "ignores-newer-epoch"] {
        run(1, &format!("--plant={plant} --jobs=4 --shrink=0"));
    }
}
