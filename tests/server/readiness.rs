//! Nodes and watches leave a server that has lost its datastore, and nodes return to it.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;
use skiff_test_support::Scratch;
use skiff_test_support::databases::certificates::Certificates;
use skiff_test_support::databases::{Disk, PostgresServer, give};
use skiff_testbed::{Cluster, Options, eventually, require};

use crate::datastores::two_servers;
use crate::degraded::Running;
use crate::faults::cut_off;
use crate::hosts::{Host, Lab};
use crate::{FIRST, cluster};

const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");
const BALANCER: &str = "https://127.0.0.1:6444";
const WATCH: &str = "https://127.0.0.1:6443/api/v1/namespaces?watch=true";

/// curl's flags for an admin's certificate.
fn admin(server: &Host) -> String {
    format!("--cert {0}.crt --key {0}.key", server.server_dir().join("tls/client-admin").display())
}

/// The server that answers through the load balancer of the agent on `host`.
fn active(host: &Host, servers: &[Host]) -> Result<usize, String> {
    let versions = host.curl(&format!("{} {BALANCER}/api", admin(&servers[0])));
    servers.iter().position(|server| versions.contains(&server.address())).ok_or(versions)
}

/// Starts an agent, lets `cut` take the datastore from its server, and returns that server.
fn an_agent_and_a_watch_leave<'a>(lab: &Lab, servers: &'a [Host], cut: impl FnOnce(usize)) -> &'a Host {
    let host = lab.host(4);
    let start = || {
        let mut command = host.command(SKIFF);
        command.args(["agent", "--server", FIRST, "--token", &servers[0].read("agent-token")]);
        Running::start(&host, command)
    };
    let joining = start();
    eventually("the agent has a tunnel to every server", || {
        require(host.log().matches("the tunnel to a server is up").count() >= servers.len(), host.log())
    });
    // With the saved list it starts on the server that it prefers, which it has no other reason to leave.
    drop(joining);
    let _agent = start();
    let first = eventually("the agent serves", || active(&host, servers));
    let server = &servers[first];
    let script = format!("exec curl -skNf -m 180 {} {WATCH}", admin(server));
    let mut watch = server.command("sh").args(["-c", &script]).stdout(Stdio::piped()).spawn().unwrap();
    let mut events = BufReader::new(watch.stdout.take().unwrap()).lines();
    assert!(events.next().unwrap().unwrap().contains("ADDED"));

    cut(first);
    eventually("the agent uses another server", || require(active(&host, servers)? != first, host.log()));
    eventually("it reads through that one", || {
        let list = host.curl(&format!("{} {BALANCER}/api/v1/namespaces", admin(server)));
        require(list.contains("kube-system"), &list)
    });
    assert!(watch.wait().unwrap().success(), "the server ends the watch");
    let refused = server.curl(&format!("-i --http1.1 {} {WATCH}", admin(server)));
    assert!(refused.starts_with("HTTP/1.1 429") && refused.contains("connection: close"), "{refused}");
    server
}

#[test]
fn a_server_without_quorum_is_left() {
    let scratch = Scratch::new("readiness");
    let lab = Lab::new(scratch.path());
    let servers = cluster(&lab, 3);
    an_agent_and_a_watch_leave(&lab, &servers, |index| cut_off(&servers, index));
}

#[test]
fn a_server_whose_database_drops_its_packets_is_left_and_recovers() {
    let scratch = Scratch::new("readiness");
    let lab = Lab::new(scratch.path());
    let (files, database) = (Certificates::new("postgres"), lab.host(9));
    std::fs::write(files.file("hba"), "local all all scram-sha-256\nhost all all all scram-sha-256\n")
        .unwrap();
    give(&files.file("hba"), "postgres");
    let settings = ["listen_addresses=*", &files.setting("hba_file", "hba")];
    let postgres = database.inside(|| PostgresServer::start_with(Disk::Durable, &settings));
    let url = format!("postgres://postgres:postgres@10.77.0.9:{}/skiff?sslmode=disable", postgres.port);
    let servers = two_servers(&lab, &["--datastore-endpoint", &url]);
    let cut = |index: usize| database.machine.lose([&servers[index].machine]).unwrap();
    let server = an_agent_and_a_watch_leave(&lab, &servers, cut);
    database.machine.reach([&server.machine]).unwrap();
    eventually("it serves watches again", || {
        let events = server.curl(&format!("{} '{WATCH}&timeoutSeconds=1'", admin(server)));
        require(events.contains("ADDED"), &events)
    });
}

#[test]
fn a_servers_own_node_renews_its_lease_elsewhere_and_returns() {
    let cluster = Cluster::start(Path::new(SKIFF), Options::default());
    let (first, host) = (&cluster.server().host, cluster.lab.host(2, None));
    let token = first.read("/var/lib/skiff/server/token").unwrap();
    let url = format!("--server=https://{}:6443", first.address());
    let cgroups = format!("--kubelet-arg=cgroup-root={}", host.cgroup_root());
    host.daemon(
        "skiff",
        &[SKIFF, "server", "--disable-etcd", "--disable=traefik", &url, "--token", token.trim(), &cgroups],
    );
    let renewal = || -> Result<Value, String> {
        let lease = cluster.api.get("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n2")?;
        Ok(lease["spec"]["renewTime"].clone())
    };
    let uses = |address: &str| {
        eventually(&format!("the node uses {address}"), || {
            let log = host.log("skiff");
            let switch = log.lines().rfind(|line| line.contains("load balancer switched to this server"));
            require(switch.is_some_and(|line| line.contains(address)), &log)
        });
    };
    eventually("the node has a Lease", renewal);
    uses("127.0.0.1");
    host.script(
        "nft 'add table ip cut; add chain ip cut in { type filter hook input priority -500; }
        add rule ip cut in tcp sport 2379 drop'",
    );
    uses(&first.address());
    let before = renewal().unwrap();
    eventually("the Lease is renewed", || require(renewal()? != before, &before));
    host.script("nft delete table ip cut");
    uses("127.0.0.1");
}
