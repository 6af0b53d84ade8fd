//! Charts that do not install, and what the failure policies make of them.

use serde_json::json;
use skiff_testbed::{condition, eventually, expect_eq, helm, yaml};

use super::{Chart, charts, cluster, uid};

/// Passes helm's own checks, so that the API server's refusal leaves a failed revision.
const REFUSED: &str =
    "extra: {apiVersion: v1, kind: Service, metadata: {name: extra}, spec: {ports: [{port: 0}]}}";

#[test]
fn bad_charts_name_their_causes_and_can_be_deleted() {
    let ns = cluster().namespace("helm-bad");
    let broken = helm::chart("broken", "1.0.0", &[("templates/a.yaml", "{{ nonsense }}")]);
    let cases = [
        ("template", charts::spec_of(&broken, "backOffLimit: 0"), r#"function "nonsense" not defined"#),
        ("image", charts::spec("jobImage: Not/An/Image"), "InvalidImageName"),
        ("content", "chartContent: '!'".to_owned(), "spec.chartContent is invalid: not base64"),
        ("secret", charts::spec("valuesSecrets: [{name: none, keys: [a]}]"), r#"Secret "none""#),
    ];
    let charts: Vec<_> = cases.iter().map(|(name, spec, _)| Chart::new(&ns, name, spec)).collect();
    for (chart, (.., cause)) in charts.iter().zip(&cases) {
        chart.wait_failed(cause);
    }
    ns.wait_event("template", "JobFailed", "nonsense");
    charts[0].wait("has given up", |chart| condition(chart, "Ready")["reason"] == "BackoffLimitExceeded");
    charts.iter().for_each(Chart::delete);
}

#[test]
fn a_chart_installs_once_its_crd_exists_and_uninstalls_after_that_is_gone() {
    let ns = cluster().namespace("helm-crd");
    let spec = charts::spec("values: {extra: {apiVersion: helm.test/v1, kind: Oar, metadata: {name: a}}}");
    let chart = Chart::new(&ns, "app", &spec);
    chart.wait_failed(r#"no matches for kind "Oar""#);

    let crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let crd = "{metadata: {name: oars.helm.test}, spec: {group: helm.test, scope: Namespaced,
        names: {kind: Oar, plural: oars},
        versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}";
    ns.api.create(crds, &yaml(crd));
    assert_eq!(condition(&chart.wait_ready(), "Failed")["status"], "False");
    ns.api.get(&format!("/apis/helm.test/v1/namespaces/{}/oars/a", ns.name)).unwrap();

    ns.api.delete(&format!("{crds}/oars.helm.test"));
    eventually("the CRD is gone", || ns.api.absent(&format!("{crds}/oars.helm.test")));
    chart.delete();
    ns.api.absent(&ns.path("configmaps/app")).unwrap();
}

#[test]
fn only_a_failed_first_install_is_reinstalled_and_abort_leaves_a_failed_upgrade_alone() {
    let ns = cluster().namespace("helm-policy");
    let chart = Chart::new(&ns, "app", &charts::spec(&format!("backOffLimit: 0, values: {{{REFUSED}}}")));
    chart.wait_failed("spec.ports[0].port");
    let first = uid(&ns, "configmaps/app");
    chart.apply("HelmChart", &charts::spec(""));
    chart.wait_ready();
    let second = uid(&ns, "configmaps/app");
    assert_ne!(first, second);

    chart.apply("HelmChart", &charts::spec(&format!("failurePolicy: abort, values: {{{REFUSED}}}")));
    chart.wait("is aborted", |chart| condition(chart, "Ready")["reason"] == "Aborted");
    chart.wait_failed("spec.ports[0].port");
    chart.apply("HelmChart", &charts::spec("failurePolicy: reinstall, values: {a: 1}"));
    chart.wait_ready();
    assert_eq!(chart.values(), Ok(json!({"a": 1})));
    assert_eq!(uid(&ns, "configmaps/app"), second);
    eventually("the history is kept", || expect_eq(chart.history()?, ["superseded", "failed", "deployed"]));
}

#[test]
fn deleting_a_chart_that_can_have_no_release_leaves_the_release_and_a_users_job() {
    let ns = cluster().namespace("helm-foreign");
    ns.kubectl().apply(
        "{apiVersion: batch/v1, kind: Job, metadata: {name: copy, labels: {helmcharts.helm.cattle.io/chart: app}},
        spec: {suspend: true, template: {spec: {restartPolicy: Never, containers: [{name: main, image: none}]}}}}",
    );
    Chart::new(&ns, "app", &charts::spec("")).wait_ready();
    for spec in [charts::spec("helmVersion: v2"), "valuesContent: 'a: 1'".to_owned()] {
        let chart = Chart::new(&ns, "app", &spec);
        chart.wait("has failed", |chart| condition(chart, "Failed")["status"] == "True");
        chart.delete();
        assert_eq!(chart.history().unwrap(), ["deployed"]);
    }
    ns.kubectl().ok("get configmap/app job/copy");
}
