//! A restore of data that is older than a running agent, its token, its podCIDRs and a volume.

use ipnet::IpNet;
use serde_json::{Value, json};
use skiff_test_support::hosts::done;
use skiff_testbed::{Cluster, Families, Namespace, Node, Options};
use skiff_testbed::{condition, eventually, expect_eq, items, pod_spec, require, text};

use crate::shared::{PORT, start};

const STORAGE: &str = "/var/lib/skiff/storage";
const MISSING: &str = "VolumeDirectoryMissing";
const ORPHANED: &str = "VolumeDirectoryOrphaned";

#[track_caller]
fn skiff(node: &Node, line: &str) -> String {
    done(node.host.command(crate::SKIFF).args(line.split(' '))).unwrap()
}

/// Provisions a claim on a node; gives its directory.
fn provision(ns: &Namespace<'_>, name: &str, node: &Node) -> String {
    let fields = json!({
        "metadata": {"annotations": {"volume.kubernetes.io/selected-node": node.name()}},
        "spec": {"storageClassName": "local-path", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
    });
    let claim = ns.create_object("PersistentVolumeClaim", name, &fields.to_string());
    eventually("the claim is bound", || {
        let claim = ns.api.get(&ns.path(&format!("persistentvolumeclaims/{name}")))?;
        expect_eq(text(&claim["status"]["phase"]), "Bound")
    });
    format!("{STORAGE}/pvc-{}_{}_{name}", text(&claim["metadata"]["uid"]), ns.name)
}

#[track_caller]
fn wait_name_reserved(cluster: &Cluster, reserved: bool) {
    eventually("the agent's name is reserved or free", || {
        let list = skiff(cluster.server(), "node list");
        require(list.split_whitespace().any(|word| word == cluster.worker().name()) == reserved, list)
    });
}

/// Waits until the agent has a Node and the receipt for it.
fn wait_registered(cluster: &Cluster) -> Value {
    let node =
        cluster.wait_node(cluster.worker(), "has podCIDRs", |node| node["spec"]["podCIDRs"].is_array());
    eventually("the agent has its receipt", || {
        let saved = cluster.worker().host.read("/var/lib/skiff/agent/registration.json")?;
        require(saved.contains(text(&node["metadata"]["uid"])), "it is of another Node")
    });
    cluster.wait_schedulable(cluster.worker())
}

/// Waits until the server's host reaches the agent's static pod in both podCIDRs of `node`. After a restore the old
/// addresses answer too, until both overlays have made a pass.
fn wait_static_pod(ns: &Namespace<'_>, node: &Value) {
    let cidrs: Vec<IpNet> =
        items(&node["spec"]["podCIDRs"]).iter().map(|cidr| text(cidr).parse().unwrap()).collect();
    eventually("the static pod answers another node", || {
        let pod = ns.pods("app=static")?.pop().ok_or("it has no mirror pod")?;
        expect_eq(pod.ips().iter().filter(|ip| cidrs.iter().any(|cidr| cidr.contains(*ip))).count(), 2)?;
        let url = |ip| format!("http://{}/", std::net::SocketAddr::new(ip, PORT));
        pod.ips().into_iter().try_for_each(|ip| ns.cluster.server().host.fetch(&url(ip)).map(drop))
    });
}

/// `restore` runs while the server is stopped.
fn restore_older_data(datastore_endpoint: Option<&str>, save: fn(&Node), restore: fn(&Node)) {
    let cluster =
        start(Options { agents: 1, families: Families::Dual, datastore_endpoint, ..Options::default() });
    let (server, agent, ns) = (cluster.server(), cluster.worker(), cluster.namespace("restore"));
    agent.end("TERM");
    ns.api.delete(&agent.path());
    wait_name_reserved(&cluster, false);
    let [kept, deleted] = ["kept", "deleted"].map(|name| provision(&ns, name, server));
    save(server);

    ns.api.delete(&ns.path("persistentvolumeclaims/deleted"));
    agent.host.write("/etc/skiff/token", skiff(server, "token create"));
    let metadata = json!({"name": "static", "namespace": ns.name, "labels": {"app": "static"}});
    let spec = pod_spec(&format!("containers: [{{serve: httpd -p {PORT} -h /www}}]"));
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    agent.host.write("/var/lib/skiff/agent/pod-manifests/static.yaml", manifest.to_string());
    agent.start();
    let before = wait_registered(&cluster);
    let newer = provision(&ns, "newer", agent);
    agent.host.write(&format!("{newer}/file"), "data");
    wait_static_pod(&ns, &before);
    eventually("a directory is deleted", || expect_eq(server.host.list(STORAGE).len(), 1));

    server.end("KILL");
    restore(server);
    server.start();
    let after = wait_registered(&cluster);
    wait_name_reserved(&cluster, true);
    assert_ne!(after["spec"]["podCIDRs"], before["spec"]["podCIDRs"]);
    wait_static_pod(&ns, &after);
    let routes = agent.host.script("ip -4 route; ip -6 route");
    assert!(items(&before["spec"]["podCIDRs"]).iter().all(|cidr| !routes.contains(text(cidr))), "{routes}");

    let names = |node: &Value, kind: &str, path: &str| text(&condition(node, kind)["message"]).contains(path);
    let node = cluster.wait_node(server, "names the lost directory", |node| names(node, MISSING, &deleted));
    assert!(!names(&node, MISSING, &kept) && condition(&node, ORPHANED).is_null(), "{node}");
    ns.wait_event("deleted", MISSING, &deleted);
    cluster.wait_node(agent, "names the newer directory", |node| names(node, ORPHANED, &newer));
    assert_eq!(agent.host.read(&format!("{newer}/file")).unwrap(), "data");
    server.host.script(&format!("mkdir {deleted}"));

    let logged = agent.log().len();
    ns.api.delete(&agent.path());
    eventually("the agent accepts the deletion", || {
        // Its credentials may be revoked before its watch has the event.
        let (log, ways) = (agent.log(), ["the Node was deleted", "it was deleted from the cluster"]);
        require(ways.iter().any(|way| log[logged..].contains(way)), "not yet")
    });
    cluster.wait_node(server, "has the directory again", |node| condition(node, MISSING).is_null());
    wait_name_reserved(&cluster, false);
    ns.api.absent(&agent.path()).unwrap();
}

#[test]
fn a_restored_snapshot_ends_in_a_whole_cluster() {
    restore_older_data(
        None,
        |server| drop(skiff(server, "etcd-snapshot save --name earlier")),
        |server| drop(skiff(server, "etcd-snapshot restore earlier")),
    );
}

#[test]
#[ignore = "run by make soak"]
fn a_database_that_is_rolled_back_without_skiff_ends_in_a_whole_cluster_soak() {
    restore_older_data(
        Some("sqlite:///var/lib/state.db"),
        |server| {
            let pid = server.pid();
            server.host.script(&format!(
                "kill -STOP {pid}; mkdir /var/lib/copy; cp /var/lib/state.db* /var/lib/copy; kill -CONT {pid}"
            ));
        },
        |server| drop(server.host.script("rm /var/lib/state.db*; cp /var/lib/copy/* /var/lib")),
    );
}
