//! The life of a release: its values, its upgrades and its deletion.

use serde_json::json;
use skiff_testbed::{condition, eventually, expect_eq, text, yaml};

use super::{Chart, charts, cluster};

#[test]
fn values_are_merged_in_order_and_stay_text_in_a_restricted_namespace() {
    let ns = cluster().namespace("helm-values");
    let restricted = "metadata: {labels: {pod-security.kubernetes.io/enforce: restricted}}";
    ns.api.patch(&format!("/api/v1/namespaces/{}", ns.name), &yaml(restricted));
    // Each layer sets its own key, and those of all later layers.
    let layer =
        |number: usize| yaml(&(number..=7).map(|key| format!("v{key}: {number}\n")).collect::<String>());
    let layers = |first: usize, key: &str| json!({"valuesContent": layer(first).to_string(), "values": layer(first + 1), "valuesSecrets": [{"name": "values", "keys": [key]}]});
    ns.create_object(
        "Secret",
        "values",
        &json!({"stringData": {"a": layer(3).to_string(), "b": layer(6).to_string()}}).to_string(),
    );
    let texts = json!({
        "shell": "a b; `id` | $(id) > \"x\" 'y' *\nz",
        "kubelet": "$(HOME) $$(HOME) $$",
        "dash": "--set=injected=1",
        "commas": "a,b=c",
        "digits": "007",
    });
    let mut spec = layers(1, "a");
    spec["chartContent"] = yaml(&charts::spec(""))["chartContent"].clone();
    spec["set"] = texts.clone();
    (spec["set"]["v7"], spec["set"]["flag"]) = (json!(7), json!("true"));
    let chart = Chart { ns: &ns, name: "app" };
    chart.apply("HelmChartConfig", &layers(4, "b").to_string());
    chart.apply("HelmChart", &spec.to_string());

    let refused = Chart::new(&ns, "refused", &charts::spec("bootstrap: true"));

    let mut expected = texts;
    expected["flag"] = json!(true);
    (1..=7).for_each(|number| expected[format!("v{number}")] = json!(number));
    eventually("all values are installed", || expect_eq(&chart.values()?, &expected));
    let object = chart.wait_ready();
    assert_eq!(object["status"]["jobName"], "helm-install-app");
    assert_eq!(condition(&object, "Failed")["status"], "False");
    ns.wait_event("app", "ApplyJob", "helm-install-app");

    refused.wait_failed("violates PodSecurity");

    ns.patch("secrets/values", "stringData: {b: 'v6: new'}");
    eventually("the Secret's change is installed", || expect_eq(&chart.values()?["v6"], "new"));

    chart.apply("HelmChart", &charts::spec(""));
    ns.kubectl().ok("delete helmchartconfig app");
    eventually("no value is left", || expect_eq(chart.values()?, json!({})));

    chart.delete();
    let binding = format!("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/helm-{}-app", ns.name);
    ns.api.absent(&binding).unwrap();
    for rest in [
        "configmaps/app",
        "configmaps/chart-content-app",
        "secrets/chart-values-app",
        "serviceaccounts/helm-app",
    ] {
        ns.api.absent(&ns.path(rest)).unwrap();
    }
    assert_eq!(chart.history(), Ok(Vec::new()));
}

#[test]
fn a_release_has_one_chart_and_is_uninstalled_only_with_its_own_namespace() {
    let (target, home) = (cluster().namespace("helm-target"), cluster().namespace("helm-home"));
    let spec = charts::spec(&format!("targetNamespace: {}", target.name));
    let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: of-chart}}";
    let role_path = "/apis/rbac.authorization.k8s.io/v1/clusterroles/of-chart";
    let local = Chart::new(&home, "local", &charts::spec(&format!("values: {{extra: {role}}}")));
    Chart::new(&home, "app", &spec).wait_ready();
    local.wait_ready();
    home.api.get(role_path).unwrap();
    eventually("the revision is protected", || {
        let revision = home.api.get(&home.path("secrets/sh.helm.release.v1.local.v1"))?;
        expect_eq(&revision["metadata"]["finalizers"][0], "helm.skiff.io/release-protection")
    });
    let second = Chart::new(&target, "app", &spec);
    second.wait_failed(&format!("belongs to the HelmChart {}/app", home.name));
    second.delete();
    assert_eq!(second.history().unwrap(), ["deployed"]);

    let path = format!("/api/v1/namespaces/{}", home.name);
    home.api.delete(&path);
    eventually("the namespace is gone", || home.api.absent(&path));
    target.api.get(&target.path("configmaps/app")).unwrap();
    assert_eq!(second.history().unwrap(), ["deployed"]);
    target.api.absent(role_path).unwrap();
    let selector = format!("helm.skiff.io/chart-namespace={}", home.name);
    let left = target
        .kubectl()
        .ok(&format!("get jobs,serviceaccounts,clusterrolebindings -A -o name -l {selector}"));
    assert_eq!(left, "");
}

#[test]
fn helm_waits_for_an_earlier_pod_of_its_release_and_leaves_an_unmanaged_one_installed() {
    let ns = cluster().namespace("helm-wait");
    ns.create_pod("earlier", "containers: [{name: main}]");
    ns.patch("pods/earlier", "metadata: {labels: {helmcharts.helm.cattle.io/chart: app}}");
    // A pod in a namespace without such a chart holds up nothing, whatever its labels.
    let other = cluster().namespace("helm-bystander");
    let labels = json!({"helmcharts.helm.cattle.io/chart": "app", "helm.skiff.io/target-namespace": ns.name});
    other.create_pod("labelled", "containers: [{name: main}]");
    other.patch("pods/labelled", &json!({"metadata": {"labels": labels}}).to_string());
    // As an older K3s leaves it: of the type Opaque.
    let owner = json!({
        "objectset.rio.cattle.io/owner-gvk": "helm.cattle.io/v1, Kind=HelmChart",
        "objectset.rio.cattle.io/owner-name": "app",
    });
    ns.create_object("Secret", "chart-values-app", &json!({"metadata": {"annotations": owner}}).to_string());
    let chart = Chart::new(&ns, "app", &charts::spec(""));
    chart.wait("waits", |chart| text(&condition(chart, "Ready")["message"]).contains("earlier to end"));
    ns.api.absent(&chart.job_path()).unwrap();
    ns.delete_pod("earlier");
    chart.wait_ready();

    ns.kubectl().ok("annotate helmchart app helmcharts.helm.cattle.io/unmanaged=true");
    chart.delete();
    assert_eq!(chart.history().unwrap(), ["deployed"]);
    let revision = ns.path("secrets/sh.helm.release.v1.app.v1");
    ns.api.delete(&revision);
    eventually("no finalizer keeps the revision", || ns.api.absent(&revision));
}
