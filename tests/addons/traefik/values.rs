//! What `helm template` makes of values, and what the real Traefik makes of the arguments.

use std::process::Command;

use serde_json::{Value, json};
use skiff_addons::images;
use skiff_test_support::tools::Finished;
use skiff_testbed::{Lab, items, text, tour};
use skiff_traefik::CHART;

use super::{CURRENT, EARLIER, HELM, find, parse_all, run_helm};

fn template(config: &str) -> Finished {
    let mut helm = Command::new(&*HELM);
    helm.env_clear().args(["template", "traefik", "--namespace=kube-system"]);
    helm.args(["--api-versions=gateway.networking.k8s.io/v1", "--api-versions=monitoring.coreos.com/v1"]);
    run_helm(&mut helm, CHART, config)
}

fn render(config: &str) -> Vec<Value> {
    parse_all(&template(config).ok())
}

fn pod(objects: &[Value]) -> &Value {
    let workload = objects.iter().find(|object| object["spec"]["template"].is_object());
    &workload.unwrap()["spec"]["template"]["spec"]
}

fn arguments(objects: &[Value]) -> Vec<&str> {
    items(&pod(objects)["containers"][0]["args"]).iter().map(text).collect()
}

#[track_caller]
fn assert_arguments(objects: &[Value], expected: &[&str]) {
    let arguments = arguments(objects);
    for argument in expected {
        assert!(arguments.contains(argument), "no {argument} in {arguments:#?}");
    }
}

/// A Service's ports, as `port/protocol`.
fn ports(service: &Value) -> Vec<String> {
    let ports = items(&service["spec"]["ports"]).iter();
    ports.map(|port| format!("{}/{}", port["port"], text(&port["protocol"]))).collect()
}

fn warnings(objects: &[Value]) -> Vec<&str> {
    objects.iter().filter(|object| object["kind"] == "Event").map(|event| text(&event["message"])).collect()
}

#[test]
fn the_defaults_are_those_of_k3s() {
    let objects = render("");
    let selector =
        json!({"app.kubernetes.io/name": "traefik", "app.kubernetes.io/instance": "traefik-kube-system"});
    assert_eq!(find(&objects, "Deployment", "traefik")["spec"]["selector"]["matchLabels"], selector);
    let service = find(&objects, "Service", "traefik");
    assert_eq!(ports(service), ["80/TCP", "443/TCP"]);
    assert_eq!(service["spec"]["type"], "LoadBalancer");
    assert_eq!(service["spec"]["ipFamilyPolicy"], "PreferDualStack");
    find(&objects, "ClusterRoleBinding", "traefik-kube-system");

    let (pod, container) = (pod(&objects), &pod(&objects)["containers"][0]);
    assert_eq!(container["image"], images::in_registry(images::TRAEFIK, "registry.test:5000"));
    assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);
    assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
    assert_eq!(pod["priorityClassName"], "system-cluster-critical");
    assert_arguments(&objects, &["--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"]);
    assert_eq!(warnings(&objects), [""; 0]);
}

#[test]
fn the_values_of_traefiks_chart_are_honoured() {
    let objects = render(CURRENT);
    assert_eq!(warnings(&objects), [""; 0]);
    assert_arguments(
        &objects,
        &[
            "--entryPoints.web.http.redirections.entryPoint.to=:443",
            "--entryPoints.web.http.redirections.entryPoint.permanent=false",
            "--entryPoints.web.forwardedHeaders.trustedIPs=10.0.0.0/8,192.168.0.0/16",
            "--entryPoints.websecure.http.maxHeaderBytes=2097152",
            "--entryPoints.websecure.http.tls.domains[0].sans=*.example.test,b.test",
            "--entryPoints.websecure.transport.respondingTimeouts.readTimeout=0",
            "--certificatesResolvers.alpn.acme.tlsChallenge=true",
            "--providers.kubernetesIngress.allowEmptyServices=false",
            "--accessLog.fields.headers.names.User-Agent=keep",
            "--experimental.plugins.demo.version=v1.0.0",
        ],
    );
    let levels: Vec<_> =
        arguments(&objects).into_iter().filter(|flag| flag.starts_with("--log.level")).collect();
    assert_eq!(levels, ["--log.level=WARN"]);

    let service = find(&objects, "Service", "traefik");
    assert_eq!(ports(service), ["22/TCP", "80/TCP", "443/TCP", "443/UDP"]);
    assert_eq!(service["spec"]["externalTrafficPolicy"], "Local");
    assert_eq!(ports(find(&objects, "Service", "traefik-internal")), ["22/TCP"]);
    assert_eq!(find(&objects, "Deployment", "traefik")["spec"]["replicas"], 2);
    let pod = pod(&objects);
    assert_eq!(pod["containers"][0]["image"], "mirror.test/rancher/mirrored-library-traefik:3.7.1");
    assert_eq!(
        pod["containers"][0]["env"][0],
        json!({"name": "GOMEMLIMIT", "value": (180 << 20).to_string()})
    );
    assert_eq!(pod["volumes"][0], json!({"name": "data", "persistentVolumeClaim": {"claimName": "traefik"}}));
    let claim = find(&objects, "PersistentVolumeClaim", "traefik");
    assert_eq!(claim["metadata"]["annotations"]["helm.sh/resource-policy"], "keep");
    assert_eq!(
        find(&objects, "TLSOption", "default")["spec"],
        json!({"minVersion": "VersionTLS13", "sniStrict": true})
    );
    let route = &find(&objects, "IngressRoute", "traefik-dashboard")["spec"]["routes"][0];
    assert_eq!(route["middlewares"], json!([{"name": "auth"}]));
    for (kind, name) in [
        ("TLSStore", "default"),
        ("Gateway", "traefik-gateway"),
        ("ServiceMonitor", "traefik"),
        ("PodDisruptionBudget", "traefik"),
        ("ConfigMap", "traefik-extra"),
    ] {
        find(&objects, kind, name);
    }
}

#[test]
fn earlier_spellings_are_honoured() {
    let objects = render(EARLIER);
    assert_eq!(warnings(&objects), [""; 0]);
    assert_arguments(
        &objects,
        &[
            "--entryPoints.web.http.redirections.entryPoint.to=:443",
            "--entryPoints.plain.http.redirections.entryPoint.scheme=https",
            "--entryPoints.websecure.http.middlewares=a@file,b@file",
            "--certificatesResolvers.old.acme.httpChallenge.entryPoint=web",
            "--log.level=ERROR",
            "--accessLog.fields.defaultMode=drop",
            "--accessLog.filters.statusCodes=500",
        ],
    );
    let is_off = |flag: &&str| flag.contains(".tls") || flag.contains("metrics");
    assert_eq!(arguments(&objects).into_iter().find(is_off), None);
    let service = find(&objects, "Service", "traefik");
    assert_eq!(ports(service), ["8080/TCP", "80/TCP", "443/TCP"]);
    assert_eq!(service["spec"]["type"], "NodePort");
    // The old pod must free the host's ports first.
    let strategy = &find(&objects, "DaemonSet", "traefik")["spec"]["updateStrategy"];
    assert_eq!(strategy["rollingUpdate"], json!({"maxUnavailable": 1, "maxSurge": 0}));
}

#[test]
fn unknown_values_are_named_and_change_nothing() {
    let objects = render(
        "{hub: {token: secret}, logs: {verbose: true}, LOG: {Level: INFO},
          ports: {web: {transport: {respondingTimeouts: {readTimeot: 5s}}},
                  websecure: {http: {tls: {domains: [{mian: a}]}}}},
          certificatesResolvers: {a: {acme: {mail: b}}}}",
    );
    let unknown = "certificatesResolvers.a.acme.mail, hub, logs.verbose, \
        ports.web.transport.respondingTimeouts.readTimeot, ports.websecure.http.tls.domains[0].mian";
    assert_eq!(warnings(&objects), [format!("The packaged Traefik chart ignores these values: {unknown}")]);
    let deployment = find(&objects, "Deployment", "traefik");
    assert_eq!(deployment["metadata"]["annotations"]["skiff.io/unknown-values"], unknown);
    assert_eq!(deployment["spec"], find(&render(""), "Deployment", "traefik")["spec"]);
}

#[test]
fn a_value_that_cannot_work_fails_by_name() {
    for (config, message) in [
        ("additionalArguments: --api", "additionalArguments must be a list"),
        ("providers: {kubernetesCRD: true}", "providers.kubernetesCRD must be a map"),
        ("persistence: {enabled: 'false'}", "persistence.enabled must be true or false"),
        ("deployment: {kind: Job}", "deployment.kind must be"),
        ("ports: {ssh: {exposedPort: 22}}", "ports.ssh.port is missing"),
        ("ports: {web: {redirectTo: secure}}", "ports.web redirects to secure"),
    ] {
        let finished = template(config);
        assert!(finished.code != 0 && finished.stderr.contains(message), "{config}: {}", finished.stderr);
    }
}

/// `traefik healthcheck` reads the whole configuration, and then asks the ping port, where nothing listens in the lab.
#[test]
fn traefik_accepts_the_arguments() {
    let (lab, traefik) = (Lab::start(), tour::traefik());
    let said = |config: &str| {
        let output =
            lab.command(&traefik).arg("healthcheck").args(arguments(&render(config))).output().unwrap();
        let finished = Finished::from(output);
        finished.stdout + &finished.stderr
    };
    for config in ["", CURRENT, EARLIER] {
        let said = said(config);
        assert!(said.starts_with(r#"Error calling healthcheck: Head "http://:8080/ping""#), "{said}");
    }
    assert!(said("additionalArguments: [--log.levle=INFO]").contains("field not found"));
}
