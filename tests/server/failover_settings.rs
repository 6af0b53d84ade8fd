//! Upstream's failover flags, and what takes the place of a frozen server.

use rustix::process::Signal;
use skiff_test_support::Scratch;

use crate::api::{good, run};
use crate::hosts::{Host, Lab, eventually};

const NODE: &str = "apiVersion: v1\nkind: Node\nmetadata: {name: silent}\n";

fn wait_for(host: &Host, object: &str, path: &str, expected: &str) {
    eventually(object, || {
        match run(host, &format!("get {object} --request-timeout=10s -o jsonpath={{{path}}}"), "") {
            // A deprecation warning may follow.
            (true, said) if said.split("Warning:").next() == Some(expected) => Ok(()),
            (_, said) => Err(said),
        }
    });
}

#[test]
fn the_failover_flags_reach_their_components() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let settings = "\
kube-apiserver-arg: [default-not-ready-toleration-seconds=20, default-unreachable-toleration-seconds=30]
kube-controller-manager-arg: [leader-elect=false, node-monitor-period=1s, node-startup-grace-period=1s]
kube-scheduler-arg: [leader-elect-lease-duration=1m, leader-elect-resource-name=own]";
    let host = &crate::cluster_with(&lab, 1, settings, &[])[0];
    wait_for(host, "serviceaccount/default", ".metadata.name", "default");
    good(host, "run app --image=none", "");
    wait_for(host, "pod/app", ".spec.tolerations[*].tolerationSeconds", "20 30");
    good(host, "create -f -", NODE);
    wait_for(host, "node/silent", ".status.conditions[0].reason", "NodeStatusNeverUpdated");
    wait_for(host, "-n kube-system lease/own", ".spec.leaseDurationSeconds", "60");
    wait_for(host, "componentstatuses", ".items[*].conditions[0].status", "True True True");
    assert!(!good(host, "get -n kube-system leases -o name", "").contains("/kube-"));
    assert!(!host.log().contains("Skiff does not support it"), "{}", host.log());
}

#[test]
fn a_frozen_leader_is_replaced_in_the_controllers_and_the_kubernetes_service() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let hosts = crate::cluster(&lab, 3);
    let listed =
        |expected| wait_for(&hosts[1], "endpointslice/kubernetes", ".endpoints[*].addresses[0]", expected);
    listed("10.77.0.1 10.77.0.2 10.77.0.3");
    hosts[0].signal(Signal::STOP);
    listed("10.77.0.2 10.77.0.3");
    good(&hosts[1], "create deployment web --image=none", "");
    wait_for(&hosts[1], "pods", ".items[*].status.conditions[0].reason", "Unschedulable");
    hosts[0].signal(Signal::CONT);
    listed("10.77.0.1 10.77.0.2 10.77.0.3");
    wait_for(&hosts[0], "pods", ".items[*].metadata.labels.app", "web");
}
