//! The check of `make consistency`: four short runs, and a page that links their reports.

use std::path::Path;
use std::process::Command;

use jepsen_tests::report::{self, IndexRow};
use skiff_test_support::{Fault, Rng, tools};

use super::cluster;
use super::options::Quick;

/// One of the runs.
struct Part {
    folder: &'static str,
    about: &'static str,
    /// Its share of the time, in percent.
    share: u64,
    arguments: &'static [&'static str],
    /// A bug that the run plants, and so has to find.
    plant: Option<&'static str>,
}

const PARTS: [Part; 3] = [
    Part {
        folder: "raft",
        about: "Three members of skiff etcd are killed, paused and partitioned",
        share: 60,
        arguments: &["--target=skiff", "--workload=kubernetes", "--nemesis=kill,pause,partition"],
        plant: None,
    },
    Part {
        folder: "sqlite",
        about: "skiff kine on SQLite is killed and compacted",
        share: 35,
        arguments: &["--target=kine-sqlite", "--workload=churn", "--nemesis=kill,compact"],
        plant: None,
    },
    Part {
        folder: "planted",
        about: "The checkers find a planted bug: transactions lose their last change",
        share: 5,
        arguments: &["--target=kine-sqlite", "--workload=write-read", "--nemesis=none"],
        plant: Some("split-batch"),
    },
];

const CLUSTER: &str = "Three servers and two agents with pods survive faults";

/// Does the runs; answers whether all passed. The last line printed is the path of the report.
///
/// # Errors
/// When a run cannot be started, or the report not be written.
pub(crate) fn quick(options: &Quick) -> Result<bool, Fault> {
    let seed = options.seed.unwrap_or_else(|| Rng::seed_from_env("SKIFF_JEPSEN_SEED"));
    let out = match &options.out {
        Some(out) => std::path::absolute(out)?,
        None => tools::build_dir().join("jepsen").join(format!("quick-{seed}")),
    };
    let page = out.join(report::PAGE);
    if page.exists() {
        return Err(format!(
            "{} contains the results of another run: specify a different --out",
            out.display()
        )
        .into());
    }
    std::fs::create_dir_all(&out)?;
    // The shared folder of port locks may belong to another user, and each run has its own networks.
    let scratch = tempfile::tempdir()?;
    let mut rows = Vec::new();
    for part in &PARTS {
        println!("==> {}", part.about);
        let folder = out.join(part.folder);
        let mut command = Command::new(std::env::current_exe()?);
        command.env("TMPDIR", scratch.path());
        command.arg("run").args(part.arguments).arg(format!("--seed={seed}")).arg("--out").arg(&folder);
        command.arg(format!("--time={}s", options.time.as_secs().saturating_mul(part.share).div_ceil(100)));
        if let Some(binary) = &options.binary {
            command.arg("--binary").arg(binary);
        }
        let passed = match part.plant {
            None => command.status()?.success(),
            // Its anomalies are expected: they belong in its report, not on the terminal.
            Some(bug) => {
                let output = command.arg(format!("--plant={bug}")).output()?;
                eprint!("{}", String::from_utf8_lossy(&output.stderr));
                has_anomalies(&folder)
            }
        };
        let link = folder.join(report::PAGE).exists().then(|| format!("{}/{}", part.folder, report::PAGE));
        rows.push(IndexRow { about: part.about.to_owned(), passed, link });
    }
    let unsupported = cluster::check_machine().err();
    if unsupported.is_none() {
        rows.push(run_cluster(options, seed, &out)?);
    }
    std::fs::write(&page, report::index(&rows))?;
    println!();
    for row in &rows {
        println!("{}  {}", if row.passed { "passed" } else { "FAILED" }, row.about);
    }
    if let Some(reason) = unsupported {
        println!("SKIPPED {CLUSTER}: {reason}");
    }
    println!("report: {}", page.display());
    Ok(rows.iter().all(|row| row.passed))
}

fn run_cluster(options: &Quick, seed: u64, out: &Path) -> Result<IndexRow, Fault> {
    println!("==> {CLUSTER}");
    let faults = (2 + options.time.as_secs() / 30).min(cluster::MAX_FAULTS);
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["cluster", &format!("--seeds={seed}"), &format!("--faults={faults}")]);
    command.arg("--out").arg(out.join("cluster"));
    if let Some(binary) = &options.binary {
        command.arg("--binary").arg(binary);
    }
    let passed = command.status()?.success();
    let link = Some(format!("cluster/raft-{seed}/{}", report::PAGE)).filter(|link| out.join(link).exists());
    Ok(IndexRow { about: CLUSTER.to_owned(), passed, link })
}

/// Whether a checker found something in the run that left this folder.
fn has_anomalies(folder: &Path) -> bool {
    let summary = std::fs::read(folder.join(report::SUMMARY)).unwrap_or_default();
    let summary: serde_json::Value = serde_json::from_slice(&summary).unwrap_or_default();
    let mut verdicts = summary["verdicts"].as_array().into_iter().flatten();
    verdicts.any(|verdict| verdict["found"].as_object().is_some_and(|found| !found.is_empty()))
}
