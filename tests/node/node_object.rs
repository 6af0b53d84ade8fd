//! The Node object and its Lease.

use serde_json::json;
use skiff_testbed::{BUSYBOX, condition, eventually, items, require, text};

use crate::shared::{assert_contains, scenario};

#[test]
fn servers_and_agents_describe_themselves() {
    let ns = scenario("node");
    for node in ns.cluster.nodes() {
        let object = ns.cluster.wait_node(node, "lists its images", |object| {
            items(&object["status"]["images"])
                .iter()
                .any(|image| items(&image["names"]).contains(&json!(BUSYBOX)))
        });
        let (labels, status) = (&object["metadata"]["labels"], &object["status"]);
        assert_eq!(labels["kubernetes.io/hostname"], node.name());
        assert_eq!(labels["kubernetes.io/os"], "linux");
        assert_eq!(text(&labels["kubernetes.io/arch"]), status["nodeInfo"]["architecture"]);
        for (kind, holds, reason) in [
            ("Ready", "True", "KubeletReady"),
            ("MemoryPressure", "False", "KubeletHasSufficientMemory"),
            ("DiskPressure", "False", "KubeletHasNoDiskPressure"),
            ("PIDPressure", "False", "KubeletHasSufficientPID"),
        ] {
            let found = condition(&object, kind);
            assert_eq!((text(&found["status"]), text(&found["reason"])), (holds, reason));
        }
        for (kind, address) in [("InternalIP", node.host.address()), ("Hostname", node.name())] {
            assert!(
                items(&status["addresses"]).contains(&json!({"type": kind, "address": address})),
                "{status}"
            );
        }
        for list in ["capacity", "allocatable"] {
            assert_eq!(status[list]["pods"], "250");
            for resource in ["cpu", "memory", "ephemeral-storage"] {
                assert!(text(&status[list][resource]).starts_with(|c| matches!(c, '1'..='9')), "{status}");
            }
        }
        assert_eq!(status["daemonEndpoints"]["kubeletEndpoint"]["Port"], 10250);
        assert_contains(text(&status["nodeInfo"]["containerRuntimeVersion"]), "containerd://");
        assert_eq!(status["nodeInfo"]["kernelVersion"], node.host.script("uname -r").trim());
    }
}

#[test]
fn the_lease_is_renewed() {
    let ns = scenario("lease");
    let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{}", ns.node.name());
    let first = eventually("there is a lease", || ns.api.get(&path));
    assert_eq!(first["spec"]["leaseDurationSeconds"], 40);
    assert_eq!(first["spec"]["holderIdentity"], ns.node.name());
    eventually("it is renewed", || {
        let lease = ns.api.get(&path)?;
        require(text(&lease["spec"]["renewTime"]) > text(&first["spec"]["renewTime"]), lease)
    });
}

#[test]
fn an_extended_resource_becomes_allocatable_and_is_counted() {
    let ns = scenario("extended-resource");
    let patch = json!({"status": {"capacity": {"example.com/dongle": "1"}}});
    ns.api.patch(&format!("{}/status", ns.node.path()), &patch);
    ns.cluster
        .wait_node(ns.node, "offers it", |node| node["status"]["allocatable"]["example.com/dongle"] == "1");
    let spec = "containers: [{resources: {limits: {example.com/dongle: 1}}}]";
    ns.run_pod("first", spec);
    ns.create_pod("second", spec);
    assert_eq!(ns.wait_ended("second")["status"]["reason"], "OutOfexample.com/dongle");
}
