//! A release's life with the real Helm, which applies on the server.

use skiff_test_support::Scratch;
use skiff_test_support::tools::{self, Finished};

use crate::api::good;
use crate::hosts::{Host, Lab, eventually};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/chart");
const OBJECTS: &str = "deployment/shop hpa/shop statefulset/stock cronjob/report service/shop networkpolicy/shop \
                       serviceaccount/shop rolebinding/shop secret/shop shelf/shop";

#[track_caller]
fn helm(host: &Host, line: &str) -> String {
    let mut command = host.command(tools::kubernetes("helm").to_str().expect("its path"));
    command.env("HOME", &host.dir).env("KUBECONFIG", host.server_dir().join("cred/admin.kubeconfig"));
    let arguments = line.split(' ').map(|word| if word == "CHART" { CHART } else { word });
    Finished::from(command.args(arguments).output().expect("helm runs")).ok()
}

fn started(lab: &Lab, flags: &[&str]) -> Host {
    let mut host = lab.host(1);
    host.start(flags);
    host.ready();
    host
}

#[test]
fn helm_installs_upgrades_rolls_back_and_uninstalls() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let host = &started(&lab, &[]);
    let deployed = || good(host, "get deployment shop -o jsonpath={.spec.replicas},{..image}", "");
    let shelf = || good(host, "get shelf shop -o jsonpath={.spec.image},{.spec.rows[0].height}", "");
    helm(host, "install shop CHART");
    assert_eq!([deployed(), shelf()], ["1,example.com/shop:1", "example.com/shop:1,30"]);

    // The autoscaler takes over the replicas through the scale subresource.
    helm(host, "upgrade shop CHART --set minReplicas=3");
    eventually("the autoscaler scales up", || match deployed() {
        now if now == "3,example.com/shop:1" => Ok(()),
        now => Err(now),
    });
    // The value that it has set is no conflict.
    helm(host, "upgrade shop CHART --set minReplicas=3,replicas=3");
    helm(host, "upgrade shop CHART --set minReplicas=3,replicas=3,image=example.com/shop:2");
    assert_eq!([deployed(), shelf()], ["3,example.com/shop:2", "example.com/shop:2,30"]);
    helm(host, "rollback shop");
    assert_eq!([deployed(), shelf()], ["3,example.com/shop:1", "example.com/shop:1,30"]);

    helm(host, "uninstall shop");
    eventually("the release and its pods are gone", || {
        match good(host, &format!("get --ignore-not-found -o name {OBJECTS}"), "")
            + &good(host, "get pods -o name", "")
        {
            left if left.is_empty() => Ok(()),
            left => Err(left),
        }
    });
}

#[test]
fn an_unchanged_release_writes_nothing() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    // Controllers would write statuses meanwhile.
    let host = &started(&lab, &["--disable-controller-manager"]);
    let versions =
        || good(host, &format!("get {OBJECTS} -o custom-columns=:.kind,:.metadata.resourceVersion"), "");
    helm(host, "install shop CHART");
    let installed = versions();
    assert_eq!(installed.lines().count(), OBJECTS.split(' ').count(), "{installed}");
    // managedFields have times in seconds, so a write in the same second might not show.
    std::thread::sleep(std::time::Duration::from_secs(1));
    helm(host, "upgrade shop CHART");
    assert_eq!(versions(), installed);
}
