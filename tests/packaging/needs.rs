//! A missing need is never a pass: `scripts/need.sh`, cargo's runner, and the summary of `make test`.

use std::fs;
use std::path::Path;
use std::process::Command;

use skiff_test_support::Scratch;
use skiff_test_support::needs::{Fixture, Need, has, require};
use skiff_test_support::scratch::write_script;
use skiff_test_support::tools::Finished;

use crate::{checkout, run};

/// Tests for the runner to run, on a host without fish.
mod sample {
    use super::*;

    static FISH: Fixture<()> = Fixture::new(|| require(Need::Fish));

    #[test]
    #[ignore = "run by the tests of needs"]
    fn skips() {
        *FISH;
    }

    #[test]
    #[ignore = "run by the tests of needs"]
    fn skips_by_the_same_fixture() {
        *FISH;
    }

    #[test]
    #[ignore = "run by the tests of needs"]
    fn skips_a_part() {
        assert!(!has(Need::Fish));
    }

    #[test]
    #[ignore = "run by the tests of needs"]
    fn fails_after_it_has_skipped_a_part() {
        assert!(has(Need::Fish), "a real failure");
    }
}

/// Runs the samples whose names begin so, and summarises their output as `make test` does.
fn samples(prefix: &str, ci: &str) -> (Finished, Finished) {
    let scratch = Scratch::new("needs");
    // As if the search for it had failed earlier in the run.
    fs::write(scratch.path().join("absent.fish"), "").unwrap();
    let mut runner = Command::new(checkout().join("scripts/run-test.sh"));
    runner.arg(std::env::current_exe().unwrap()).args(["--ignored", &format!("needs::sample::{prefix}")]);
    runner.env("CI", ci).env("SKIFF_BUILD_DIR", scratch.path()).env("SKIFF_TEST_RUN", scratch.path());
    let ran = run(&mut runner);
    fs::write(scratch.path().join("program"), &ran.stdout).unwrap();
    fs::write(scratch.path().join("times"), format!("1 1 program {}\n", u8::from(ran.code != 0))).unwrap();
    let mut awk = Command::new("awk");
    awk.args(["-v", "logs=.", "-v", "total=1", "-f"]).arg(checkout().join("scripts/test-summary.awk"));
    (ran, run(awk.arg("times").current_dir(scratch.path())))
}

#[test]
fn a_missing_need_is_a_skip_that_the_summary_names_with_its_remedy() {
    let (ran, summary) = samples("skips", "");
    assert!(!ran.ok().contains("FAILED"));
    let summary = summary.ok();
    assert!(summary.contains("skipped 3, ") && summary.contains("fish: install fish"), "{summary}");
    assert!(summary.ends_with("\n0 passed, 0 failed, 3 skipped\n"), "{summary}");
}

#[test]
fn a_skip_hides_no_failure() {
    let (ran, summary) = samples("", "");
    assert_eq!((ran.code, summary.code), (101, 1), "{}", ran.stdout);
    assert!(summary.stdout.contains("a real failure"), "{}", summary.stdout);
    assert!(summary.stdout.ends_with("\n0 passed, 1 failed, 3 skipped\n"), "{}", summary.stdout);
}

#[test]
fn in_ci_a_missing_need_fails() {
    let (ran, summary) = samples("skips", "true");
    assert_eq!((ran.code, summary.code), (101, 1), "{}", ran.stdout);
    assert!(summary.stdout.contains("this test needs fish: install fish"), "{}", summary.stdout);
    assert!(summary.stdout.ends_with("\n0 passed, 3 failed, 0 skipped\n"), "{}", summary.stdout);
}

/// Asks a copy of the script, with this table, for the program `tool`.
fn need(root: &Path, table: &str) -> Finished {
    for script in ["scripts/common.sh", "scripts/need.sh"] {
        write_script(&root.join(script), &fs::read_to_string(checkout().join(script)).unwrap());
    }
    write_script(&root.join("tests/needs.txt"), &format!("tool\n    programs tool\n{table}"));
    let path = format!("{}:{}", root.join("path").display(), std::env::var("PATH").unwrap());
    let mut script = Command::new(root.join("scripts/need.sh"));
    script.env("PATH", path).env("SKIFF_BUILD_DIR", root.join("build")).env_remove("SKIFF_TEST_RUN");
    run(script.args(["tool", "tool"]))
}

#[test]
fn a_program_comes_from_the_first_source_that_has_its_version() {
    let scratch = Scratch::new("sources");
    let root = scratch.path();
    write_script(&root.join("path/tool"), "#!/bin/sh\necho tool v3.50.1");
    let conda = r#"bin="$SKIFF_BUILD_DIR/$1/bin"; mkdir -p "$bin"; cp path/tool "$bin""#;
    write_script(&root.join("tests/conda.sh"), conda);
    let (own, fetched) = ("path/tool", "build/tools/tool/conda/bin/tool");
    for (version, expected) in
        [("3.50", own), ("3.5", fetched), ("3.6+", own), ("3.51+", fetched), ("any", own)]
    {
        let found = need(root, &format!("    path {version}\n    conda tool=3\n")).ok();
        assert_eq!(Path::new(found.trim()), root.join(expected), "{version}");
    }
    let missing = need(root, "    path 4\n");
    assert!(missing.code == 1 && missing.stderr.contains("put tool (version 4) on PATH"), "{missing:?}");
}

#[test]
fn the_table_has_every_need_and_none_that_only_sid_meets() {
    let table = fs::read_to_string(checkout().join("tests/needs.txt")).unwrap();
    let source = fs::read_to_string(checkout().join("tests/support/src/needs.rs")).unwrap();
    let variants = source.split("pub enum Need {").nth(1).and_then(|rest| rest.split('}').next()).unwrap();
    let variants = variants.lines().filter_map(|line| line.trim().strip_suffix(','));
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let mut names: Vec<String> = variants.map(str::to_lowercase).collect();
    assert!(names.len() > 20, "{names:?}");
    for row in rows {
        match row[..] {
            ["needs", ..] => names.extend(row[1..].iter().map(|name| (*name).to_owned())),
            ["debian", _, suites, ..] => assert_ne!(suites, "sid", "{row:?}"),
            _ => {}
        }
    }
    for name in names {
        assert!(table.lines().any(|line| line == name), "{name}");
    }
}
