//! A server or an agent that cannot run pods, or has no default route, says so in one line and goes on.
//! No test here lets a node start.

use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::process::{Child, Command};

use skiff_test_support::Scratch;

use super::hosts::{Host, Lab, eventually};
use super::tools::hiding;
use super::{FIRST, cluster};

const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");
const NO_PODS: &str = "this node runs no pods";

/// A process that writes to its host's log.
pub(crate) struct Running(Child);

impl Running {
    pub(crate) fn start(host: &Host, mut command: Command) -> Running {
        let log = std::fs::File::create(host.dir.join("log")).unwrap();
        Running(command.stderr(log).spawn().unwrap())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A host whose server wants to be a node.
fn node_host(lab: &Lab) -> Host {
    let mut host = lab.host(1);
    host.set("SKIFF_DISABLE_AGENT", "false".to_owned());
    host
}

fn lines_with(host: &Host, part: &str) -> Vec<String> {
    host.log().lines().filter(|line| line.contains(part)).map(str::to_owned).collect()
}

/// Waits for a line with all these parts.
fn logged(host: &Host, parts: &[&str]) {
    eventually(&format!("a line with {parts:?}"), || {
        let log = host.log();
        let found = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        if found { Ok(()) } else { Err(log) }
    });
}

/// The control plane serves, and no node has joined it.
fn serves_without_node(host: &Host) {
    eventually("it is ready", || Some(host.readyz()).filter(|said| said != "ok 200").map_or(Ok(()), Err));
    let data = host.dir.join("data");
    let listed = host.skiff(&["node", "list", "-o", "json", "--data-dir", data.to_str().unwrap()]);
    assert_eq!(String::from_utf8_lossy(&listed.stdout).trim(), "[]");
    assert!(!data.join("node").exists());
}

#[test]
fn without_root_or_a_runtime_the_control_plane_serves_and_one_line_says_why() {
    let scratch = Scratch::new("degraded");
    let lab = Lab::new(scratch.path());
    let host = node_host(&lab);
    host.script(&hiding("containerd"));
    for (wrapper, parts) in [
        (["unshare", "--map-user=1000", "--map-group=1000"], ["root", "sudo"]),
        (["env", "--unset=SKIFF_CONTAINER_RUNTIME_ENDPOINT", "PATH=/nonexistent"], ["containerd", "install"]),
    ] {
        let mut command = host.command(wrapper[0]);
        command.args(&wrapper[1..]).args([SKIFF, "server"]);
        let _server = Running::start(&host, command);
        logged(&host, &[NO_PODS, parts[0], parts[1]]);
        serves_without_node(&host);
        assert_eq!(lines_with(&host, NO_PODS).len(), 1, "{}", host.log());
        assert!(!host.dir.join("data/agent").exists());
    }
}

#[test]
fn each_obstacle_is_logged_once_and_the_node_is_tried_again() {
    let scratch = Scratch::new("degraded");
    let lab = Lab::new(scratch.path());
    let mut host = node_host(&lab);
    let joined = host.dir.join("data/agent/joined.json");
    std::fs::create_dir_all(joined.parent().unwrap()).unwrap();
    std::fs::write(&joined, "{}").unwrap();
    let port = host.inside(|| TcpListener::bind("0.0.0.0:10250")).unwrap();
    let sockets = tempfile::tempdir().unwrap();
    let socket = sockets.path().join("cri.sock");
    host.start(&[]);
    let (code, log) = host.ended();
    assert!(code == Some(1) && log.contains("would create a second one"), "{log}");
    host.start(&["--accept-datastore=0", "--container-runtime-endpoint", socket.to_str().unwrap()]);

    logged(&host, &[NO_PODS, "--container-runtime-endpoint", "cri.sock"]);
    let runtime = UnixListener::bind(&socket).unwrap();
    logged(&host, &[NO_PODS, "10250"]);
    // Each attempt looks for the runtime first.
    runtime.set_nonblocking(true).unwrap();
    for _ in 0..2 {
        eventually("another attempt", || runtime.accept().map(drop).map_err(|error| error.to_string()));
    }
    drop(port);
    logged(&host, &[NO_PODS, "a separate skiff agent", "--disable-agent"]);
    assert_eq!(lines_with(&host, NO_PODS).len(), 3, "{}", host.log());
    serves_without_node(&host);
    host.stop();
}

#[test]
fn a_bad_flag_of_the_node_stops_neither_a_server_nor_an_agent() {
    let scratch = Scratch::new("degraded");
    let lab = Lab::new(scratch.path());
    let mut host = node_host(&lab);
    host.start(&["--kubelet-arg=max-pods=many", "--kubelet-arg=no-such-flag=1", "--vpn-auth-file=/f"]);
    logged(&host, &[NO_PODS, "--kubelet-arg", "many"]);
    logged(&host, &["no-such-flag", "has no effect"]);
    logged(&host, &["--vpn-auth-file has no effect"]);
    serves_without_node(&host);

    let other = lab.host(2);
    let mut command = other.command(SKIFF);
    command.args([
        "agent",
        "--server",
        FIRST,
        "--token",
        &host.read("agent-token"),
        "--node-taint=a=b:Never",
    ]);
    let _agent = Running::start(&other, command);
    logged(&other, &[NO_PODS, "--node-taint", "Never"]);
    logged(&other, &["the tunnel to a server is up"]);
}

#[test]
fn an_agent_keeps_the_settings_of_the_cluster_for_a_start_without_servers() {
    let scratch = Scratch::new("degraded");
    let lab = Lab::new(scratch.path());
    let [mut server, other] = [lab.host(1), lab.host(2)];
    server.start(&["--cluster-dns=nowhere", "--system-default-registry=registry.example"]);
    server.ready();
    let token = server.read("agent-token");
    let start = || {
        let mut command = other.command(SKIFF);
        command.args(["agent", "--server", FIRST, "--token", &token]);
        Running::start(&other, command)
    };
    let agent = start();
    logged(&other, &[NO_PODS, "--cluster-dns", "nowhere"]);
    let kept = std::fs::read_to_string(other.dir.join("data/agent/etc/cluster-settings.json")).unwrap();
    assert!(kept.contains("registry.example"), "{kept}");
    drop(agent);
    server.stop();
    let _agent = start();
    logged(&other, &[NO_PODS, "--cluster-dns", "nowhere"]);
}

#[test]
fn without_a_default_route_a_server_uses_another_address_or_loopback() {
    let scratch = Scratch::new("degraded");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    for (script, address) in
        [("ip route del default", "10.77.0.1"), ("ip address flush dev eth0", "127.0.0.1")]
    {
        host.script(script);
        host.start(&[]);
        host.ready();
        assert_eq!(host.readyz(), "ok 200");
        let lines = lines_with(&host, "no default route");
        assert!(
            lines.len() == 1 && lines[0].contains(address) && lines[0].contains("--node-ip"),
            "{lines:?}"
        );
        host.stop();
    }
}

#[test]
fn a_server_that_started_before_its_network_leaves_loopback() {
    let scratch = Scratch::new("degraded");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    host.script("ip address flush dev eth0");
    host.start(&[]);
    host.ready();
    host.script("ip address add 10.77.0.1/24 dev eth0; ip route add default via 10.77.0.254");
    logged(&host, &["ready: other servers join with --server https://10.77.0.1:6443"]);
    assert_eq!(host.readyz(), "ok 200");
}

#[test]
fn one_of_several_servers_waits_for_the_address_that_the_others_know() {
    let scratch = Scratch::new("degraded");
    let lab = Lab::new(scratch.path());
    let mut hosts = cluster(&lab, 2);
    hosts[0].stop();
    hosts[0].script("ip address flush dev eth0");
    hosts[0].start(&[]);
    logged(&hosts[0], &["10.77.0.1", "waiting for the network"]);
    hosts[0].script("ip address add 10.77.0.1/24 dev eth0");
    hosts[0].ready();
    eventually("both are where they were", || {
        match hosts[1].etcdctl("put a b").and(hosts[1].etcdctl("member list"))? {
            listed if listed.contains("https://10.77.0.1:2380") && !listed.contains("127.0.0.1") => Ok(()),
            listed => Err(listed),
        }
    });
}
