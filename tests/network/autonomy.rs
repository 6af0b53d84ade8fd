//! `--node-autonomy`: a node that reboots without a server serves again, and reconciles when one returns.

use std::net::IpAddr;

use skiff_testbed::{BUSYBOX, Cluster, Namespace, Node, Options, eventually, expect_eq, items, require};

use crate::SKIFF;

const CHECKPOINT: &str = "/var/lib/skiff/agent/autonomy";
/// The Secret's value in base64.
const SECRET: &str = "aHVzaGVk";

/// It serves a page made of its Secret, its ConfigMap, and the number of its starts by its claim.
const WEB: &str = "
    volumes: [{name: secret, secret: {secretName: web}}, {name: data, persistentVolumeClaim: {claimName: web}}]
    containers:
    - serve: |
        test -s /var/run/secrets/kubernetes.io/serviceaccount/token || exit 1
        echo >> /data/starts; echo $(cat /secret/key) $WORD $(wc -l < /data/starts) > /data/index.html
        httpd -p 8080 -h /data
      envFrom: [{configMapRef: {name: web}}]
      volumeMounts: [{name: secret, mountPath: /secret}, {name: data, mountPath: /data}]
      readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, timeoutSeconds: 30}";

/// It appends each result of a request by name to `/run/seen/POD` on the host.
const CLIENT: &str = "
    volumes: [{name: seen, hostPath: {path: /run/seen, type: DirectoryOrCreate}}]
    containers:
    - serve: while sleep 0.5; do timeout 3 wget -qO- web || echo failed; done >> /seen/$HOSTNAME &
      volumeMounts: [{name: seen, mountPath: /seen}]";

fn deploy(ns: &Namespace<'_>) {
    let node = ns.node.name();
    ns.create_object("Secret", "web", &format!("data: {{key: {SECRET}}}"));
    ns.create_object("ConfigMap", "web", "data: {WORD: mapped}");
    ns.create_object("Service", "web", "spec: {selector: {pod: web}, ports: [{port: 80, targetPort: 8080}]}");
    let claim = format!(
        "{{metadata: {{annotations: {{volume.kubernetes.io/selected-node: {node}}}}},
          spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}}}"
    );
    ns.create_object("PersistentVolumeClaim", "web", &claim);
    ns.kubectl().apply(
        "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: web}
spec: {podSelector: {matchLabels: {pod: web}}, ingress: [{from: [{podSelector: {matchLabels: {pod: friend}}}]}]}",
    );
    ns.kubectl().apply(&format!(
        "apiVersion: apps/v1\nkind: StatefulSet\nmetadata: {{name: db}}
spec:
  selector: {{matchLabels: {{app: db}}}}
  template:
    metadata: {{labels: {{app: db}}}}
    spec: {{nodeName: {node}, containers: [{{name: main, image: '{BUSYBOX}', command: [sleep, '7777']}}]}}"
    ));
    for (name, spec) in [("web", WEB), ("friend", CLIENT), ("stranger", CLIENT)] {
        ns.create_pod(name, spec);
    }
    for name in ["web", "friend", "stranger", "db-0"] {
        ns.wait_ready(name);
    }
    wait_seen(ns.node, "friend", "hushed mapped 1");
    // Files are written in rounds, and the pods last.
    ns.patch("pods/web", "metadata: {annotations: {mark: deployed}}");
    eventually("the checkpoint is saved", || {
        ns.node.host.try_script(&format!("grep -q deployed {CHECKPOINT}/*.json"))
    });
}

#[track_caller]
fn wait_seen(node: &Node, pod: &str, text: &str) {
    eventually(&format!("{pod} sees {text}"), || {
        let seen = node.host.read(&format!("/run/seen/{pod}"))?;
        require(seen.contains(text), seen)
    });
}

/// The namespace's node loses its power while the first server is down.
fn reboot_and_reconcile(ns: &Namespace<'_>) {
    let (node, server) = (ns.node, ns.cluster.server());
    let db_runs = || node.host.processes().iter().any(|process| process.arguments == ["sleep", "7777"]);
    deploy(ns);
    assert!(db_runs());
    assert_eq!(node.host.script(&format!("find {CHECKPOINT} -ignore_readdir_race -perm /077")), "");
    server.end("KILL");
    node.lose_all_but_the_disk();
    node.host.script("rm -r /run/seen; ip link delete flannel.1");
    node.start();

    wait_seen(node, "friend", "hushed mapped 2");
    let stranger = || node.host.read("/run/seen/stranger").unwrap_or_default();
    let before = stranger().lines().count();
    eventually("the stranger has tried again", || {
        require(stranger().lines().count() > before + 1, "not yet")
    });
    assert!(!stranger().contains("hushed"), "the policy is not in force");
    assert!(!db_runs(), "a StatefulSet's pod started without a server");

    server.start();
    eventually("the StatefulSet's pod runs", || require(db_runs(), "it does not"));
    eventually("the Service has the new address", || {
        let web = skiff_testbed::Pod(ns.api.get(&ns.path("pods/web"))?);
        let address: IpAddr = web.ip().parse().map_err(|_| "no address")?;
        expect_eq(web.restarts("main"), 1)?;
        let endpoints = ns.api.get(&ns.path("endpoints/web"))?;
        require(
            items(&endpoints["subsets"][0]["addresses"]).iter().any(|one| one["ip"] == address.to_string()),
            &endpoints,
        )?;
        expect_eq(node.host.fetch(&format!("http://{address}:8080"))?.trim(), "hushed mapped 2")
    });
    let has_secret = || node.host.try_script(&format!("grep -rq {SECRET} {CHECKPOINT}")).is_ok();
    assert!(has_secret());
    ns.api.delete(&ns.path("pods/web"));
    eventually("the Secret has left the disk", || require(!has_secret(), "it is there"));
}

#[test]
fn an_agent_that_reboots_without_a_server_serves_again() {
    let options =
        Options { agents: 1, agentless_servers: true, node_args: &["--node-autonomy"], ..Options::default() };
    let cluster = Cluster::start(SKIFF.as_ref(), options);
    reboot_and_reconcile(&cluster.namespace("autonomy"));
    let agent = cluster.worker();
    agent.end("TERM");
    agent.start_with(&["--node-autonomy=false"]);
    eventually("the checkpoint is deleted", || require(!agent.host.path(CHECKPOINT).exists(), "it is there"));
}

#[test]
#[ignore = "run by make soak"]
fn a_server_that_reboots_without_a_quorum_serves_again_soak() {
    let cluster = Cluster::start(
        SKIFF.as_ref(),
        Options { servers: 2, node_args: &["--node-autonomy"], ..Options::default() },
    );
    let mut ns = cluster.namespace("autonomy");
    ns.node = &cluster.servers[1];
    reboot_and_reconcile(&ns);
}
