//! The packaged Traefik charts under the real Helm. `tour` runs them in a cluster.

mod cluster;
mod values;

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use skiff_test_support::needs::Fixture;
use skiff_test_support::tools::{Finished, kubernetes};
use skiff_traefik::Chart;

const CURRENT: &str = include_str!("current.yaml");
const EARLIER: &str = include_str!("earlier.yaml");

static HELM: Fixture<PathBuf> = Fixture::new(|| kubernetes("helm"));

fn parse_all(text: &str) -> Vec<Value> {
    let documents = skiff_apimachinery::yaml::parse_all(text).unwrap().into_iter();
    documents.map(|(document, _)| document.into_value()).filter(Value::is_object).collect()
}

/// Runs `helm`, which has its first arguments, with the archive of a chart, the values of the packaged manifest and
/// those of a HelmChartConfig.
fn run_helm(helm: &mut Command, chart: Chart, config: &str) -> Finished {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, content: &[u8]| {
        std::fs::write(folder.path().join(name), content).unwrap();
        folder.path().join(name)
    };
    let manifest = parse_all(skiff_traefik::manifest("registry.test:5000").text());
    let names_it = |object: &&Value| object["spec"]["chart"].as_str().unwrap().ends_with(&chart.path());
    let packaged =
        manifest.iter().find(names_it).unwrap()["spec"]["valuesContent"].as_str().unwrap_or_default();
    helm.arg(write("chart.tgz", &chart.archive().unwrap())).env("HOME", folder.path());
    helm.arg("--values").arg(write("packaged.yaml", packaged.as_bytes()));
    helm.arg("--values").arg(write("config.yaml", config.as_bytes()));
    helm.output().unwrap().into()
}

/// The object of a kind and name.
#[track_caller]
fn find<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let found = objects.iter().find(|object| object["kind"] == kind && object["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name} in {objects:?}"))
}
