//! The recorded sample of `tests/differential`: changed objects get kube-apiserver's answers.

use skiff_test_support::Scratch;
use skiff_test_support::needs::{Need, require};
use skiff_test_support::tools::Finished;

use crate::hosts::Lab;

const RUN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/differential/run.sh");
const RECORDING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/differential/recording.jsonl");

#[test]
fn the_recorded_cases_get_the_answers_of_kube_apiserver() {
    require(Need::PyYaml);
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    // The recording is of a cluster without a default StorageClass or IngressClass.
    host.start(&["--disable-controller-manager", "--disable-scheduler", "--disable=local-storage,traefik"]);
    host.ready();
    let mut command = host.command(RUN);
    command.env("SKIFF_BUILD_DIR", skiff_test_support::tools::build_dir());
    command
        .arg("--skiff")
        .arg(host.server_dir().join("cred/admin.kubeconfig"))
        .args(["--recording", RECORDING]);
    let report = Finished::from(command.output().expect("the script runs")).ok();
    let cases = std::fs::read_to_string(RECORDING).expect("the recording").lines().count();
    assert!(report.contains(&format!("{cases} of {cases} cases agree")), "{report}");
}
