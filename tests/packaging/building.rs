//! What keeps the build short: shared dependencies, a prebuilt RocksDB, unoptimised test programs.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use skiff_test_support::Scratch;
use skiff_test_support::scratch::write_script;
use skiff_test_support::tools::Finished;

use crate::{checkout, run};

#[test]
fn no_test_adds_a_feature_to_a_dependency_of_make_run() {
    let dependencies = |edges: &str| -> BTreeSet<String> {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args([
            "tree",
            "--frozen",
            "--workspace",
            "--prefix=none",
            "--format={p} {f}",
            "--edges",
            edges,
        ]);
        let tree = run(cargo.current_dir(checkout())).ok();
        tree.lines().filter(|line| !line.contains(" (/")).map(|line| line.replace(" (*)", "")).collect()
    };
    let (of_run, of_tests) = (dependencies("normal,no-proc-macro"), dependencies("normal,dev,no-proc-macro"));
    assert!(of_run.iter().any(|line| line.starts_with("tokio v")), "{of_run:?}");
    let twice = &of_run - &of_tests;
    assert!(twice.is_empty(), "give these the tests' features in tests/support/Cargo.toml: {twice:#?}");
}

#[test]
fn make_test_compiles_no_crate_with_other_features_than_make_test_all() {
    let crates = |selection: &str| -> BTreeSet<String> {
        let tree = format!(
            "cargo tree --frozen --prefix=none --format='{{p}} {{f}}' --edges=normal,dev {selection}"
        );
        let tree = run(Command::new("bash").args(["-c", &tree]).current_dir(checkout()));
        tree.ok().lines().map(|line| line.replace(" (*)", "")).collect()
    };
    let script = fs::read_to_string(checkout().join("scripts/test.sh")).unwrap();
    let packages =
        script.split(['(', ' ']).find(|word| word.starts_with("--package=")).expect("the first tier");
    let twice = &crates(packages) - &crates("--workspace");
    assert!(twice.is_empty(), "{twice:#?}");
}

#[test]
fn a_program_is_told_where_its_shared_rocksdb_is() {
    let scratch = Scratch::new("rpath");
    fs::write(scratch.path().join("librocksdb.so"), "").unwrap();
    let folder = scratch.path().display();
    let rpath = format!(" -Clink-arg=-Wl,-rpath,{folder}");
    for (arguments, added) in [
        (format!("--crate-type bin --emit=dep-info,link -L native={folder}"), rpath.as_str()),
        (format!("--test --emit=dep-info,link -L native={folder}"), &rpath),
        (format!("--crate-type bin --emit=dep-info,metadata -L native={folder}"), ""),
        ("--crate-type bin --emit=dep-info,link".to_owned(), ""),
    ] {
        let mut wrapper = Command::new(checkout().join("scripts/rustc.sh"));
        wrapper.env("ROCKSDB_LIB_DIR", scratch.path()).arg("echo").args(arguments.split(' '));
        assert_eq!(run(&mut wrapper).ok().trim(), format!("{arguments}{added}"));
    }
}

#[test]
fn only_test_programs_of_the_dev_profile_lose_their_optimisation() {
    for (name, arguments, added) in [
        ("api", "-C opt-level=1 -C lto=off --test", " -C opt-level=0"),
        ("api", "-C opt-level=3 --test", ""),
        ("skiff_apiserver", "-C opt-level=1 -C lto=off", ""),
        ("simulation", "-C opt-level=1 --test", ""),
    ] {
        let mut wrapper = Command::new(checkout().join("scripts/rustc.sh"));
        let passed = run(wrapper.env("CARGO_CRATE_NAME", name).arg("echo").args(arguments.split(' '))).ok();
        assert_eq!(passed.trim(), format!("{arguments}{added}"));
    }
}

/// Runs `command` by a copy of `with-rocksdb.sh`, with these scripts for conda-forge and for the compilation.
fn with_rocksdb(conda: &str, compile: &str, command: &str) -> Finished {
    let scratch = Scratch::new("with-rocksdb");
    let write = |path: &str, text: &str| write_script(&scratch.path().join(path), text);
    for script in ["scripts/common.sh", "scripts/with-rocksdb.sh", "scripts/await-rocksdb.sh"] {
        write(script, &fs::read_to_string(checkout().join(script)).unwrap());
    }
    // No machine has this version installed.
    write("Cargo.lock", "name = \"librocksdb-sys\"\nversion = \"0.1.0+0.0.7\"\n");
    write("tests/conda.sh", conda);
    write("scripts/rocksdb.sh", &format!("#!/bin/sh\n{compile}"));
    let mut script = Command::new("timeout");
    script.args(["120", "scripts/with-rocksdb.sh", "sh", "-ec", command]).current_dir(scratch.path());
    script.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    run(script.env("SKIFF_BUILD_DIR", scratch.path()))
}

#[test]
fn a_prebuilt_rocksdb_is_taken_if_it_links() {
    let conda = |functions: &str| {
        format!(
            "mkdir -p $1/lib && cd $1/lib && touch ../installed && ln -s librocksdb.so.0.0.7 librocksdb.so
             printf 'void rocksdb_%s() {{}}' {functions} | cc -shared -o librocksdb.so.0.0.7 -xc -"
        )
    };
    let all = "options_create options_set_create_if_missing options_set_compression open close";
    let chosen = r#"echo "${ROCKSDB_LIB_DIR#"$SKIFF_BUILD_DIR"}""#;
    assert_eq!(with_rocksdb(&conda(all), "exit 1", chosen).ok(), "/rocksdb-0.0.7/lib\n");
    assert_eq!(with_rocksdb(&conda("open"), "", chosen).ok(), "/rocksdb/lib\n");
}

#[test]
fn rocksdb_is_compiled_beside_the_crates_that_do_not_need_it() {
    let compile = "until [ -e other ]; do sleep 0.1; done; touch library";
    let cargo = r#"CARGO_CRATE_NAME=tokio "$RUSTC_WRAPPER" touch other
                   CARGO_CRATE_NAME=librocksdb_sys "$RUSTC_WRAPPER" ls library"#;
    assert_eq!(with_rocksdb("exit 1", compile, cargo).ok(), "library\n");
    assert_eq!(with_rocksdb("exit 1", "exit 3", "true").code, 3);
    assert_eq!(with_rocksdb("exit 1", "", "exit 4").code, 4);
}
