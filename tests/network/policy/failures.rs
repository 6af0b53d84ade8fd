//! Restarts, a flushed ruleset, a failing nft, a server that is away, and the flag that turns policies off.

use std::net::UdpSocket;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;
use skiff_testbed::{Families, Options, Pod, Protocol, eventually, pod_spec, require, yaml};

use super::{create, drops, reach, wait_dropped};
use crate::shared::{self, EchoPod, PORT};

/// An nft that refuses every script with one port.
const PICKY_NFT: &str = r#"#!/bin/sh
script=$(cat)
case $script in *'dport 4242 '*) echo 'not this port'; exit 1 ;; esac
printf '%s\n' "$script" | /run/nft "$@"
"#;

/// Clears a flag when it is dropped, also by a panic.
struct Clears<'a>(&'a AtomicBool);

impl Drop for Clears<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

#[test]
fn rules_stay_in_force_through_failures_until_they_are_disabled() {
    let cluster = shared::start(Options { agents: 1, families: Families::Dual, ..Options::default() });
    let (ns, node) = (cluster.namespace("policy"), cluster.worker());
    let ingress = "[{from: [{podSelector: {matchLabels: {pod: friend}}}]}]";
    create(&ns, "web", yaml(&format!("{{podSelector: {{matchLabels: {{pod: web}}}}, ingress: {ingress}}}")));
    // A static pod, whose container ends when the test says so.
    let script = "echo started >>/host/starts; until rm /host/end 2>/dev/null; do sleep 0.1; done";
    let spec = json!({
        "containers": [{"script": script, "volumeMounts": [{"name": "host", "mountPath": "/host"}]}],
        "volumes": [{"name": "host", "hostPath": {"path": "/run/static", "type": "DirectoryOrCreate"}}],
    });
    let metadata = json!({"name": "static", "namespace": ns.name, "labels": {"pod": "web"}});
    let manifest =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod_spec(&spec.to_string())});
    node.host.write("/var/lib/skiff/agent/pod-manifests/static.json", manifest.to_string());
    let [web, friend, stranger] = EchoPod::start(&ns, [("web", node), ("friend", node), ("stranger", node)]);
    let fixed = ns.wait_ready(&format!("static-{}", node.name()));
    let is_isolated = |pod: &Pod| {
        for address in pod.ips() {
            wait_dropped(&stranger.netns, (address, PORT), (node, "ingress", address));
        }
    };
    let address = web.pod.ips()[0];
    is_isolated(&web.pod);

    node.host.script("nft delete table inet skiff-policy");
    is_isolated(&web.pod);
    reach(&friend.netns, (address, PORT));

    // From here on, not one of the stranger's datagrams may arrive.
    let sink = web.netns.inside(|| UdpSocket::bind(("0.0.0.0", 9)).unwrap());
    let source = stranger.netns.inside(|| UdpSocket::bind(("0.0.0.0", 0)).unwrap());
    let mut connection =
        friend.netns.connect(Protocol::Tcp, (address, PORT), Duration::from_secs(60)).unwrap();
    let sending = AtomicBool::new(true);
    std::thread::scope(|scope| {
        let _stop = Clears(&sending);
        scope.spawn(|| {
            while sending.load(Ordering::SeqCst) {
                source.send_to(b"x", (address, 9)).unwrap();
                std::thread::sleep(Duration::from_millis(1));
            }
        });

        // A policy that nft refuses holds up no other.
        node.host.write("/run/picky", PICKY_NFT);
        node.host.script(r#"nft=$(command -v nft); cp "$nft" /run/nft; chmod +x /run/picky; mount --bind /run/picky "$nft""#);
        create(
            &ns,
            "refused",
            yaml("{podSelector: {matchLabels: {pod: web}}, ingress: [{ports: [{port: 4242}]}]}"),
        );
        ns.wait_event("refused", "NetworkPolicyInvalid", "not this port");
        create(&ns, "other", yaml("podSelector: {matchLabels: {pod: friend}}"));
        is_isolated(&friend.pod);
        reach(&friend.netns, (address, PORT));
        node.host.script(r#"umount --lazy "$(command -v nft)""#);

        // Without a working nft, a pod that a policy selects waits, and another does not.
        node.host.script(r#"mount --bind /bin/false "$(command -v nft)""#);
        create(&ns, "late", yaml("podSelector: {matchLabels: {pod: late}}"));
        ns.create_pod("late", "{}");
        ns.wait_event("late", "NetworkPolicyNotReady", "nft failed");
        ns.run_pod("unselected", "{}");
        assert!(!ns.pod("late").runs("main"));
        node.host.script(r#"umount --lazy "$(command -v nft)""#);
        is_isolated(&ns.wait_ready("late"));

        // With no server, a restarted agent keeps the rules and still restarts containers.
        cluster.server().end("KILL");
        node.end("KILL");
        node.start();
        node.host.write("/run/static/end", "");
        eventually("the static pod's container has restarted", || {
            let starts = node.host.read("/run/static/starts")?;
            require(starts.lines().count() > 1, starts)
        });
        cluster.server().start();
        // This pod has rules only once the new agent has written all of them.
        create(&ns, "last", yaml("podSelector: {matchLabels: {pod: last}}"));
        drops(node, "ingress", ns.run_pod("last", "{}").ips()[0]).unwrap();
        is_isolated(&fixed);
        is_isolated(&web.pod);
    });
    sink.set_nonblocking(true).unwrap();
    assert!(sink.recv(&mut [0]).is_err(), "the pod was open for a moment");
    connection.ask().unwrap();

    cluster.server().end("TERM");
    cluster.server().start_with(&["--disable-network-policy"]);
    // An agent learns the servers' flags when it starts.
    node.end("TERM");
    node.start();
    reach(&stranger.netns, (address, PORT));
    assert!(!node.host.script("nft list tables").contains("skiff-policy"));
}
