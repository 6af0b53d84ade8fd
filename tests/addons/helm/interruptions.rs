//! Signals while helm runs. The test that kills nodes has a cluster of its own.

use serde_json::json;
use skiff_test_support::programs::Running;
use skiff_test_support::tools::kubernetes;
use skiff_testbed::{Node, Options, eventually, expect_eq, helm, yaml};

use super::{Chart, charts, uid};

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn hook_path(chart: &Chart<'_>) -> String {
    format!("/apis/batch/v1/namespaces/{}/jobs/hook", chart.ns.name)
}

/// Applies a new value, and returns while helm waits for the hook. A later attempt has no hook.
fn begin(chart: &Chart<'_>, round: u32, policy: &str, pending: &str) {
    let ns = chart.ns;
    ns.create_object("ConfigMap", "hold", "{}");
    let fields = format!("failurePolicy: {policy}, values: {{claim: true, round: {round}}}");
    chart.apply("HelmChart", &charts::spec(&fields));
    eventually("helm waits for its hook", || ns.api.get(&hook_path(chart)));
    assert_eq!(chart.history().unwrap().last().unwrap(), pending);
    ns.api.delete(&ns.path("configmaps/hold"));
}

fn finish(chart: &Chart<'_>, round: u32) {
    chart.wait_ready();
    assert_eq!(chart.values().unwrap()["round"], round);
    assert_eq!(chart.history().unwrap().last().unwrap(), "deployed");
    chart.ns.kubectl().ok("delete job hook --cascade=background");
}

/// The one helm process of the node's pods.
fn helm_pid(node: &Node) -> u32 {
    eventually("one helm runs", || {
        let mut processes = node.host.processes();
        processes.retain(|process| process.program() == "helm");
        expect_eq(processes.len(), 1).map(|()| processes[0].pid)
    })
}

#[test]
fn an_interrupted_release_recovers_and_keeps_its_claim() {
    let image = helm::image();
    let cluster = crate::shared::start(Options {
        agents: 1,
        agentless_servers: true,
        images: std::slice::from_ref(&image),
        server_args: &[&format!("--helm-job-image={}", image.name())],
        ..Options::default()
    });
    let (server, agent, ns) = (cluster.server(), cluster.worker(), cluster.namespace("helm"));
    let chart = Chart { ns: &ns, name: "app" };
    let restart = |node: &Node, meanwhile: &dyn Fn()| {
        node.end("KILL");
        meanwhile();
        node.start();
        eventually("the server is ready", || cluster.api.raw("/readyz"));
    };

    begin(&chart, 1, "reinstall", "pending-install");
    let claim = uid(&ns, "persistentvolumeclaims/app");
    agent.host.end(helm_pid(agent), "KILL");
    finish(&chart, 1);
    ns.wait_event("app", "ResetRelease", "pending-install");
    let job = ns.api.get(&chart.job_path()).unwrap();
    assert_eq!(job["spec"]["template"]["spec"]["containers"][0]["image"], image.name());

    for (round, node) in [(2, server), (3, agent)] {
        begin(&chart, round, "reinstall", "pending-upgrade");
        let pid = helm_pid(agent);
        restart(node, &|| agent.host.end(pid, "KILL"));
        finish(&chart, round);
    }

    // Helm outlives a kill of the agent or the server.
    begin(&chart, 4, "reinstall", "pending-upgrade");
    let (pid, revisions) = (helm_pid(agent), chart.history().unwrap().len());
    restart(agent, &|| {});
    ns.run_pod("after-restart", "containers: [{name: main}]");
    assert_eq!((helm_pid(agent), chart.history().unwrap().len()), (pid, revisions));
    restart(server, &|| {});
    ns.api.patch(&hook_path(&chart), &yaml("spec: {suspend: false}"));
    finish(&chart, 4);

    // On SIGTERM helm itself marks the revision as failed, which is no failure of the chart.
    begin(&chart, 5, "abort", "pending-upgrade");
    agent.host.end(helm_pid(agent), "TERM");
    finish(&chart, 5);
    ns.wait_event("app", "JobFailed", "context canceled");
    let kept = ns.api.get(&ns.path("persistentvolumeclaims/app")).unwrap();
    assert_eq!((&kept["metadata"]["uid"], &kept["metadata"]["deletionTimestamp"]), (&claim, &json!(null)));

    // Without the controller there are no CRDs; with it they precede the manifests directory.
    chart.delete();
    ns.kubectl().ok("delete crd helmcharts.helm.cattle.io helmchartconfigs.helm.cattle.io");
    server.end("TERM");
    let drop_in = |file: &str, api_version: &str, kind: &str, rest: &str| {
        let manifest = format!(
            "apiVersion: {api_version}\nkind: {kind}\nmetadata: {{name: app, namespace: {}}}\n{rest}",
            ns.name
        );
        server.host.write(&format!("/var/lib/skiff/server/manifests/{file}"), manifest);
    };
    drop_in("marker.yaml", "v1", "Secret", "");
    server.start_with(&["--disable-helm-controller"]);
    uid(&ns, "secrets/app");
    ns.api.absent(&format!("{CRDS}/helmcharts.helm.cattle.io")).unwrap();
    server.end("TERM");
    drop_in("chart.yaml", "helm.cattle.io/v1", "HelmChart", &format!("spec: {}", charts::spec("")));
    server.start();
    chart.wait_ready();
    assert!(!server.log().contains("no matches for kind"), "{}", server.log());
}

#[test]
fn an_adopted_release_recovers_from_a_killed_rollback_and_a_killed_uninstall() {
    let ns = super::cluster().namespace("helm-manual");
    // Helm waits for this suspended Job for as long as it lives.
    let hook = "{apiVersion: batch/v1, kind: Job,
        metadata: {name: hook, annotations: {helm.sh/hook: 'pre-rollback,pre-delete'}},
        spec: {suspend: true, template: {spec: {restartPolicy: Never, containers: [{name: main, image: none}]}}}}";
    let spec = |round: u32| {
        charts::spec(&format!("takeOwnership: true, values: {{claim: true, round: {round}, extra: {hook}}}"))
    };
    ns.create_object("ConfigMap", "app", "{}");
    let adopted = uid(&ns, "configmaps/app");
    let chart = Chart::new(&ns, "app", &spec(1));
    chart.wait_ready();
    let claim = uid(&ns, "persistentvolumeclaims/app");

    for (round, line, status) in
        [(2, "rollback app 1", "pending-rollback"), (3, "uninstall app", "uninstalling")]
    {
        let (mut helm, home) = (ns.cluster.lab.command(kubernetes("helm")), ns.cluster.server().host.dir());
        helm.env("HOME", home).env("KUBECONFIG", home.join("kubeconfig"));
        let running = Running::start(helm.args(["--timeout=1h", "-n", &ns.name]).args(line.split(' ')));
        // Helm writes nothing more once its hook exists.
        eventually("helm waits for its hook", || ns.api.get(&hook_path(&chart)));
        drop(running);
        assert_eq!(chart.history().unwrap().last().unwrap(), status);

        chart.apply("HelmChart", &spec(round));
        finish(&chart, round);
        ns.wait_event("app", "ResetRelease", status);
    }
    assert_eq!([uid(&ns, "configmaps/app"), uid(&ns, "persistentvolumeclaims/app")], [adopted, claim]);
}
