//! A server's own node, with a real containerd on the hosts of `skiff-testbed`: its roles, and what it outlives.

use std::path::Path;

use serde_json::json;
use skiff_testbed::{BUSYBOX, Cluster, Host, Node, Options, condition, eventually, expect_eq, require};

const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");

/// Waits until a Node is Ready and has these roles alone.
fn has_roles(cluster: &Cluster, name: &str, roles: &[&str]) {
    eventually(&format!("{name} is Ready as {roles:?}"), || {
        let node = cluster.api.get(&format!("/api/v1/nodes/{name}"))?;
        require(condition(&node, "Ready")["status"] == "True", &node["status"]["conditions"])?;
        let labels = node["metadata"]["labels"].as_object().into_iter().flatten();
        let mut found: Vec<&str> =
            labels.filter_map(|(key, _)| key.strip_prefix("node-role.kubernetes.io/")).collect();
        found.sort_unstable();
        expect_eq(found, roles)
    });
}

/// Waits until the server on a host reaches a node's kubelet.
fn reaches(host: &Host, node: &str) {
    eventually(&format!("{} reaches the kubelet of {node}", host.name()), || {
        host.try_script(&format!("{SKIFF} kubectl get --raw /api/v1/nodes/{node}/proxy/healthz"))
    });
}

/// The address of the Node of a server, as that server tells it.
fn internal_ip(server: &Node) -> Result<String, String> {
    let path = r#"{.status.addresses[?(@.type=="InternalIP")].address}"#;
    server.host.try_script(&format!("{SKIFF} kubectl get node {} -o 'jsonpath={path}'", server.name()))
}

#[test]
fn servers_of_every_role_are_nodes_that_any_server_reaches() {
    let cluster = Cluster::start(Path::new(SKIFF), Options::default());
    let first = &cluster.server().host;
    let token = first.read("/var/lib/skiff/server/token").unwrap();
    let start = |host: &Host, role| {
        let url = format!("--server=https://{}:6443", first.address());
        let cgroups = format!("--kubelet-arg=cgroup-root={}", host.cgroup_root());
        let line = [SKIFF, "server", role, "--disable=traefik", &url, "--token", token.trim(), &cgroups];
        host.daemon("skiff", &line)
    };
    let [store, api] = [2, 3].map(|number| cluster.lab.host(number, None));
    start(&store, "--disable-apiserver");
    let pid = start(&api, "--disable-etcd");
    has_roles(&cluster, "n1", &["control-plane", "etcd"]);
    has_roles(&cluster, "n2", &["etcd"]);
    has_roles(&cluster, "n3", &["control-plane"]);
    for node in ["n1", "n2", "n3"] {
        reaches(first, node);
        reaches(&api, node);
    }
    // As upstream, a deleted Node is registered again by a restart.
    cluster.api.delete("/api/v1/nodes/n3");
    api.end(pid, "TERM");
    start(&api, "--disable-etcd");
    has_roles(&cluster, "n3", &["control-plane"]);
}

#[test]
fn the_node_outlives_rotations_a_reset_and_the_loss_of_its_network() {
    let cluster = Cluster::start(Path::new(SKIFF), Options::default());
    let server = cluster.server();
    let host = &server.host;
    let containerd = server.containerd().pid;
    host.script(&format!("{SKIFF} token rotate; {SKIFF} certificate rotate-ca"));
    eventually("the node has the new CAs", || {
        host.try_script(&format!("{SKIFF} certificate rotate-ca --drop-old"))
    });
    eventually("the node trusts the new CAs alone", || {
        host.try_script("cd /var/lib/skiff; cmp server/tls/client-ca.crt agent/client-ca.crt")
    });
    eventually("pods trust the new CA alone", || {
        host.try_script(&format!(
            "{SKIFF} kubectl get configmap kube-root-ca.crt -o 'jsonpath={{.data.ca\\.crt}}' | cmp - /var/lib/skiff/server/tls/server-ca.crt"
        ))
    });
    reaches(host, "n1");
    assert_eq!(server.containerd().pid, containerd, "the node was not restarted");

    // As on a new machine, which has not the password that the cluster knows.
    server.end("TERM");
    assert!(host.processes().iter().all(|process| process.program() != "containerd"));
    host.script(&format!("{SKIFF} server --cluster-reset; rm -r /etc/skiff/node; ip address flush dev eth0"));
    server.start();
    eventually("the Node is on loopback", || expect_eq(internal_ip(server)?, "127.0.0.1"));
    reaches(host, "n1");
    assert!(!server.log().contains("runs no pods"), "{}", server.log());
}

#[test]
#[ignore = "run by make soak"]
fn a_deleted_server_stops_its_pods_and_returns_with_a_restart_soak() {
    let cluster = Cluster::start(Path::new(SKIFF), Options { servers: 2, ..Options::default() });
    let second = cluster.nodes().nth(1).unwrap();
    let path = second.path();
    let votes = || {
        has_roles(&cluster, &second.name(), &["control-plane", "etcd"]);
        eventually("it votes", || {
            let node = cluster.api.get(&path)?;
            require(condition(&node, "EtcdIsVoter")["status"] == "True", &node["status"]["conditions"])
        });
    };
    votes();
    eventually("pods can be created", || {
        cluster.api.get("/api/v1/namespaces/default/serviceaccounts/default")
    });
    let container = json!({"name": "main", "image": BUSYBOX, "command": ["sleep", "9999"]});
    let spec = json!({"nodeName": second.name(), "containers": [container]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "one"}, "spec": spec});
    cluster.api.create("/api/v1/namespaces/default/pods", &pod);
    let pod_runs = || second.host.try_script("cat /proc/[0-9]*/cmdline | grep -aq 'slee[p].9999'").is_ok();
    eventually("the pod runs", || require(pod_runs(), second.log()));

    cluster.api.delete(&path);
    eventually("the Node is gone", || cluster.api.absent(&path));
    eventually("the server has ended", || require(!second.is_running(), second.log()));
    assert!(!pod_runs(), "{}", second.log());
    assert!(!cluster.server().host.script(&format!("{SKIFF} node list")).contains(&second.name()));
    let cgroups = format!("--kubelet-arg=cgroup-root={}", second.host.cgroup_root());
    second.host.daemon("skiff", &[SKIFF, "server", "--disable=traefik", &cgroups]);
    votes();
}

#[test]
#[ignore = "run by make soak"]
fn a_pod_outlives_its_agent_s_promotion_the_deletion_of_all_nodes_and_the_demotion_soak() {
    let cluster = Cluster::start(Path::new(SKIFF), Options { agents: 1, ..Options::default() });
    let (first, agent) = (&cluster.server().host, cluster.worker());
    let (host, name) = (&agent.host, agent.name());
    let ns = cluster.namespace("roles");
    let container = json!({"name": "main", "image": BUSYBOX, "command": ["sleep", "9999"]});
    let spec = json!({"nodeName": name, "containers": [container]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "one"}, "spec": spec});
    cluster.api.create(&ns.path("pods"), &pod);
    let process = || host.try_script("grep -als 'slee[p].9999' /proc/[0-9]*/cmdline | grep .");
    let before = eventually("the pod runs", process);
    let runs_as = |roles: &[&str]| {
        has_roles(&cluster, &name, roles);
        reaches(first, &name);
        assert_eq!(process().as_ref(), Ok(&before));
    };

    agent.end("TERM");
    let refusal = host.script(&format!("! timeout 60 {SKIFF} server 2>&1"));
    assert!(refusal.contains("would create a second one"), "{refusal}");
    let token = first.read("/var/lib/skiff/server/token").unwrap();
    let url = format!("--server=https://{}:6443", first.address());
    let cgroups = format!("--kubelet-arg=cgroup-root={}", host.cgroup_root());
    let line =
        [SKIFF, "server", "--disable-etcd", "--disable=traefik", &url, "--token", token.trim(), &cgroups];
    let server = host.daemon("skiff", &line);
    runs_as(&["control-plane"]);

    first.script(&format!("{SKIFF} kubectl delete node --all --timeout=90s"));
    has_roles(&cluster, "n1", &["control-plane", "etcd"]);
    runs_as(&["control-plane"]);

    host.end(server, "TERM");
    first.script(&format!("{SKIFF} node delete {name}"));
    agent.start();
    runs_as(&[]);
}
