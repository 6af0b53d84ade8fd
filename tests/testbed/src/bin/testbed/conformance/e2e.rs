//! Upstream's `e2e.test`: the list of its specs, and one process for each.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use serde::Deserialize;
use skiff_testbed::{Cluster, Lab, runtime_bin};

use super::Error;
use super::results::Outcome;

/// How long one spec may take.
const SPEC_TIMEOUT: &str = "1h";

/// The full text of a spec, with its tags.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Spec(pub(crate) String);

impl Spec {
    /// The SIG that owns it, such as `sig-node`.
    pub(super) fn sig(&self) -> &str {
        self.0.split(['[', ']']).find(|tag| tag.starts_with("sig-")).unwrap_or("none")
    }

    /// Whether it needs the cluster to itself.
    pub(super) fn is_serial(&self) -> bool {
        self.0.contains("[Serial]") || self.0.contains("[Disruptive]")
    }

    pub(super) fn is_slow(&self) -> bool {
        self.0.contains("[Slow]")
    }
}

/// Ginkgo's JSON report of a suite.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SuiteReport {
    spec_reports: Vec<SpecReport>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SpecReport {
    container_hierarchy_texts: Option<Vec<String>>,
    leaf_node_type: String,
    leaf_node_text: String,
    state: String,
}

/// The specs that match `focus` and not `skip`, by a dry run.
pub(super) fn list(program: &Path, focus: &str, skip: Option<&str>) -> Result<Vec<Spec>, Error> {
    let folder = tempfile::tempdir().map_err(Error::at(&std::env::temp_dir()))?;
    let report = folder.path().join("report.json");
    // In a network of its own and without the caller's kubeconfig, like every run of it.
    let lab = Lab::start();
    let mut command = lab.command(program);
    command.args(["--ginkgo.dry-run", "--ginkgo.no-color", "--ginkgo.json-report"]).arg(&report);
    command.arg(format!("--ginkgo.focus={focus}")).args(skip.map(|skip| format!("--ginkgo.skip={skip}")));
    let output =
        command.env("HOME", folder.path()).stdout(Stdio::null()).output().map_err(Error::at(program))?;
    if !output.status.success() {
        return Err(Error::DryRun(String::from_utf8_lossy(&output.stderr).into_owned()));
    }
    let text = std::fs::read(&report).map_err(Error::at(&report))?;
    let suites: Vec<SuiteReport> =
        serde_json::from_slice(&text).map_err(|error| Error::Json(report, error))?;
    let selected = suites.into_iter().flat_map(|suite| suite.spec_reports);
    let selected = selected.filter(|spec| spec.leaf_node_type == "It" && spec.state == "passed");
    let specs: BTreeSet<Spec> = selected
        .map(|spec| {
            let mut texts = spec.container_hierarchy_texts.unwrap_or_default();
            texts.push(spec.leaf_node_text);
            texts.retain(|text| !text.is_empty());
            Spec(texts.join(" "))
        })
        .collect();
    Ok(specs.into_iter().collect())
}

/// Runs one spec against the cluster, with its output in `log`; gives how it ended, and its seconds.
pub(super) fn run(
    program: &Path,
    cluster: &Cluster,
    spec: &Spec,
    log: &Path,
) -> Result<(Outcome, f64), Error> {
    let file = File::create(log).map_err(Error::at(log))?;
    let mut command = command(program, cluster);
    // Ginkgo matches against the suite's description, a space, and the spec's text.
    command.arg(format!("--ginkgo.focus= {}$", regex::escape(&spec.0)));
    command.stdout(file.try_clone().map_err(Error::at(log))?).stderr(file);
    let begin = Instant::now();
    let status = command.status().map_err(Error::at(program))?;
    let output = std::fs::read(log).map_err(Error::at(log))?;
    Ok((outcome(status.success(), &String::from_utf8_lossy(&output)), begin.elapsed().as_secs_f64()))
}

fn command(program: &Path, cluster: &Cluster) -> Command {
    let home = cluster.server().host.dir();
    let mut command = cluster.lab.command(program);
    command.env("HOME", home).arg("--kubeconfig").arg(cluster.kubeconfig());
    command.arg("--kubectl-path").arg(runtime_bin().join("kubectl"));
    command.args(["--provider=skeleton", "--disable-log-dump", "--ginkgo.v", "--ginkgo.no-color"]);
    command.args(["--ginkgo.silence-skips", &format!("--ginkgo.timeout={SPEC_TIMEOUT}")]);
    command
}

/// Reads the end of Ginkgo's output. A process that ran no spec exits with 0 as well.
fn outcome(succeeded: bool, output: &str) -> Outcome {
    let first = |marks: &[&str]| {
        let mut lines = output.lines().map(str::trim);
        let line = lines.find(|line| marks.iter().any(|mark| line.starts_with(mark)) && !is_heading(line));
        line.unwrap_or("see its log").to_owned()
    };
    let passed = output.lines().find_map(|line| line.strip_prefix("SUCCESS! -- ")?.split(' ').next());
    match passed {
        Some("0") if succeeded => Outcome::Skipped(first(&["[SKIPPED] "])),
        Some(_) if succeeded => Outcome::Passed,
        _ => Outcome::Failed(first(&["[FAILED] ", "[PANICKED] ", "[TIMEDOUT] ", "[INTERRUPTED] "])),
    }
}

/// Whether a line such as `[FAILED] in [It] - file.go:12` says only where, and not why.
fn is_heading(line: &str) -> bool {
    line.split_once("] ").is_some_and(|(_, rest)| rest.starts_with("in [") || rest.starts_with('['))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_spec_that_ran_has_passed() {
        let passed = "SUCCESS! -- 1 Passed | 0 Failed | 0 Pending | 7000 Skipped\n";
        assert_eq!(outcome(true, passed), Outcome::Passed);
        assert_eq!(outcome(false, passed), Outcome::Failed("see its log".to_owned()));
        assert_eq!(outcome(true, ""), Outcome::Failed("see its log".to_owned()));

        let skipped =
            "  [SKIPPED] in [It] - a.go:1\n  [SKIPPED] needs 2 nodes\nSUCCESS! -- 0 Passed | 0 Failed\n";
        assert_eq!(outcome(true, skipped), Outcome::Skipped("[SKIPPED] needs 2 nodes".to_owned()));
        let failed = "  [FAILED] in [It] - a.go:1\n  [FAILED] no pod\nFAIL! -- 0 Passed | 1 Failed\n";
        assert_eq!(outcome(false, failed), Outcome::Failed("[FAILED] no pod".to_owned()));
    }
}
