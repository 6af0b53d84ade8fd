//! `make consistency`, as the README and docs/benchmarks.md have it.

use std::process::Command;

use skiff_test_support::needs::{Need, has, require};

#[test]
fn the_quick_check_ends_with_the_path_of_its_report() {
    require(Need::Namespaces);
    let runs = if has(Need::Pods) && has(Need::Disks) { 4 } else { 3 };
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
    assert_eq!(links.len(), runs, "{said}");
    assert!(links.iter().all(|link| folder.path().join(link).exists()), "{links:?}");
}
