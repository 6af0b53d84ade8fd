//! Where charts come from.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;
use skiff_testbed::{Namespace, eventually, yaml};

use super::repository::{PASSWORD, Repository, USER};
use super::{Chart, charts, cluster};

fn installed_version(chart: &Chart<'_>) -> serde_json::Value {
    chart.wait_ready();
    chart.ns.api.get(&chart.ns.path(&format!("configmaps/{}", chart.name))).unwrap()["data"]["version"]
        .clone()
}

fn assert_never_shown(ns: &Namespace<'_>, secret: &str) {
    let shown = ns.kubectl().ok("get jobs,pods,events -o json")
        + &ns.kubectl().ok("get helmcharts -o jsonpath={..status}");
    assert!(shown.contains("helm-install-") && !shown.contains(secret), "{shown}");
}

#[test]
fn a_repository_is_used_as_soon_as_its_password_is_right() {
    let ns = cluster().namespace("helm-repo");
    let repository = Repository::start(&ns.cluster.lab);
    let login = |password| json!({"stringData": {"username": USER, "password": password}}).to_string();
    ns.create_object("Secret", "login", &login("wrong-password"));
    let spec = json!({
        "repo": format!("https://{}", repository.host),
        "chart": "app",
        "version": "1.x",
        "repoCA": repository.certificate,
        "authSecret": {"name": "login"},
    });
    let chart = Chart::new(&ns, "app", &spec.to_string());
    chart.wait_failed("401 Unauthorized");
    assert_never_shown(&ns, "wrong-password");

    ns.patch("secrets/login", &login(PASSWORD));
    assert_eq!(installed_version(&chart), "1.0.0");
    assert_never_shown(&ns, "$(HOME)");
}

#[test]
fn a_chart_comes_from_an_oci_registry_and_its_release_is_stored_in_config_maps() {
    let ns = cluster().namespace("helm-oci");
    let Repository { host, certificate } = Repository::start(&ns.cluster.lab);
    let spec = format!(
        "{{chart: 'oci://{host}/charts/app', version: 2.0.0, driver: configmap,
          repoCAConfigMap: {{name: ca}}, dockerRegistrySecret: {{name: login}}}}"
    );
    let chart = Chart::new(&ns, "app", &spec);
    chart.wait_failed(r#"ConfigMap "ca" of spec.repoCAConfigMap is not found"#);

    let auths = json!({"auths": {host: {"auth": BASE64_STANDARD.encode(format!("{USER}:{PASSWORD}"))}}});
    ns.create_object(
        "Secret",
        "login",
        &json!({"stringData": {".dockerconfigjson": auths.to_string()}}).to_string(),
    );
    ns.create_object("ConfigMap", "ca", &json!({"data": {"ca.pem": certificate}}).to_string());
    assert_eq!(installed_version(&chart), "2.0.0");
    ns.api.get(&ns.path("configmaps/sh.helm.release.v1.app.v1")).unwrap();

    // Uninstalling needs neither the registry nor its credentials.
    ns.api.delete(&ns.path("secrets/login"));
    chart.delete();
    ns.api.absent(&ns.path("configmaps/app")).unwrap();
}

#[test]
fn the_server_serves_static_charts_to_pods_and_to_its_host_network() {
    let ns = cluster().namespace("helm-static");
    ns.cluster.server().host.write("/var/lib/skiff/server/static/charts/app-3.tgz", charts::app("3.0.0"));
    let url = "chart: 'https://%{KUBERNETES_API}%/static/charts/app-3.tgz'";
    let (plain, early) =
        (Chart::new(&ns, "plain", url), Chart::new(&ns, "early", &format!("{url}\nbootstrap: true")));
    assert_eq!([installed_version(&plain), installed_version(&early)], ["3.0.0", "3.0.0"]);

    let pods = eventually("pods are listed", || ns.pods("helmcharts.helm.cattle.io/chart=early"));
    assert_eq!(pods[0].node(), ns.cluster.server().name());
    assert_eq!(pods[0]["spec"]["hostNetwork"], yaml("true"));
}
