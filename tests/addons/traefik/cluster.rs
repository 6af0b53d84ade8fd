//! What the charts make of a cluster that has objects already.

use std::process::Command;

use serde_json::{Value, json};
use skiff_testbed::{Cluster, Options, eventually, require};
use skiff_traefik::{CHART, CRD_CHART};

use super::{CURRENT, EARLIER, HELM, find, parse_all, run_helm};
use crate::shared::{cluster, start};

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn helm(cluster: &Cluster, namespace: &str, line: &str) -> Command {
    let (mut helm, home) = (cluster.lab.command(&*HELM), cluster.server().host.dir());
    helm.env("HOME", home).env("KUBECONFIG", home.join("kubeconfig"));
    helm.args(["--namespace", namespace]).args(line.split(' '));
    helm
}

fn crd(group: &str, kind: &str) -> Value {
    let plural = format!("{}s", kind.to_lowercase());
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1alpha1", "served": true, "storage": true, "schema": schema}],
        },
    })
}

#[test]
fn no_crd_is_lost_and_the_api_server_accepts_every_object() {
    let (cluster, ns) = (cluster(), cluster().namespace("traefik"));
    let helm = |line| helm(cluster, &ns.name, line);
    let succeed = |helm: &mut Command| skiff_test_support::hosts::done(helm).unwrap();

    // One CRD is the user's, and an earlier release has one more than ours, as K3s's has.
    cluster.api.create(CRDS, &crd("traefik.io", "TLSStore"));
    let more = crd("hub.traefik.io", "Uplink").to_string();
    let earlier = tempfile::Builder::new().suffix(".tgz").tempfile().unwrap();
    let archive = skiff_testbed::helm::chart("traefik-crd", "39.0.0", &[("templates/more.yaml", &more)]);
    std::fs::write(&earlier, archive).unwrap();
    succeed(helm("install traefik-crd").arg(earlier.path()));
    run_helm(&mut helm("upgrade --force-conflicts traefik-crd"), CRD_CHART, "").ok();
    succeed(&mut helm("uninstall traefik-crd"));
    let crds = cluster.api.list(CRDS).unwrap();
    let is_kept = |crd: &&Value| {
        crd["spec"]["group"].as_str().unwrap().ends_with("traefik.io")
            && crd["metadata"]["deletionTimestamp"].is_null()
    };
    assert_eq!(crds.iter().filter(is_kept).count(), 11);

    for config in ["", CURRENT, EARLIER] {
        let manifest = run_helm(&mut helm("template traefik"), CHART, config).ok();
        // The last CRD is served in a moment.
        eventually("the objects are valid", || {
            let kubectl = ns.kubectl();
            let mut apply =
                kubectl.start("apply --server-side --dry-run=server --validate=strict -f -", None);
            apply.feed(manifest.clone().into());
            let finished = apply.finish();
            require(finished.code == 0, finished.stderr)
        });
    }
}

#[test]
fn the_class_is_the_default_unless_the_cluster_has_one() {
    const DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";
    let cluster = cluster();
    let is_default = |config| {
        let manifest =
            run_helm(&mut helm(cluster, "kube-system", "template --dry-run=server traefik"), CHART, config);
        find(&parse_all(&manifest.ok()), "IngressClass", "traefik")["metadata"]["annotations"][DEFAULT]
            .clone()
    };
    assert_eq!(is_default(""), "true");
    let own = json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "IngressClass",
        "metadata": {"name": "own", "annotations": {DEFAULT: "true"}},
        "spec": {"controller": "example.com/own"},
    });
    cluster.api.create("/apis/networking.k8s.io/v1/ingressclasses", &own);
    assert_eq!(is_default(""), "false");
    assert_eq!(is_default("ingressClass: {isDefaultClass: true}"), "true");
}

#[test]
fn without_the_helm_controller_traefik_is_left_out() {
    let server_args = &["--disable-helm-controller"];
    let cluster =
        start(Options { traefik: true, agentless_servers: true, server_args, ..Options::default() });
    let server = cluster.server();
    // The deploy controller starts after every manifest is written.
    eventually("a manifest is applied", || {
        require(!cluster.api.list("/apis/k3s.cattle.io/v1/addons")?.is_empty(), "none is")
    });
    assert!(!server.host.list(skiff_testbed::tour::MANIFESTS).contains(&"traefik.yaml".to_owned()));
    assert!(server.log().contains("--disable-helm-controller also leaves Traefik uninstalled"));
}
