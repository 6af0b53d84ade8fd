//! `skiff history restore` of a HelmChart.

use skiff_testbed::{Session, eventually, expect_eq};

use super::{Chart, charts, cluster};

#[test]
fn a_deleted_chart_returns_with_its_release() {
    let ns = cluster().namespace("helm-undo");
    let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: helm-undo}}";
    let chart = Chart::new(&ns, "app", &charts::spec(&format!("values: {{claim: true, extra: {role}}}")));
    chart.wait_ready();
    chart.delete();
    eventually("the claim is gone", || ns.api.absent(&ns.path("persistentvolumeclaims/app")));

    let mut restore = cluster().server().host.command(crate::SKIFF);
    let plan = Session::start(restore.args(["history", "restore", "helmchart/app", "-n", &ns.name, "--yes"]))
        .finish()
        .ok();
    assert!(plan.contains("persistentvolumeclaim/app") && plan.contains("k8s.io/helm-undo"), "{plan}");
    eventually("helm has upgraded the release", || {
        expect_eq(chart.history()?.join(" "), "superseded deployed".to_owned())
    });
    chart.wait_ready();
}
