//! A node in a network namespace of its own: a bridge, pods on it, and the controller.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skiff_kube::core::{ObjectReference, Pod};
use skiff_kube::events::Recorder;
use skiff_kube::{Object, Task};
use skiff_test_support::hosts::{AWAIT_NETWORK, Bridge, Host, done};
use skiff_test_support::needs::{Need, require};
use skiff_test_support::wait::{Poll, expect_that};

use super::server::Server;
use crate::{Config, Controller, Start};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The node's address on the bridge, and that of its DNS.
pub(super) const GATEWAY: &str = "10.77.0.254";
pub(super) const DNS: &str = "10.43.0.10";

pub(super) async fn until<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let with_rules =
        |state: String| std::fmt::from_fn(move |f| write!(f, "{state}\nThe rules:\n{}", rules()));
    Poll::new(TIMEOUT, Duration::from_millis(10))
        .until_async(what, async || attempt().map_err(with_rules))
        .await
}

/// Runs a script on the node.
pub(super) fn sh(script: &str) -> String {
    done(Command::new("sh").args(["-ec", script])).unwrap()
}

pub(super) fn rules() -> String {
    sh("nft --stateless list ruleset")
}

fn drops() -> u64 {
    let listing = sh("nft list ruleset");
    listing
        .split("counter packets ")
        .skip(1)
        .map(|rest| rest.split(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}

/// Sends with one socket to another, and gives the sender's address once the packet has arrived.
pub(super) async fn passes(
    from: &UdpSocket,
    to: &UdpSocket,
    address: SocketAddr,
    packet: &[u8],
) -> SocketAddr {
    from.send_to(packet, address).unwrap();
    let receive = || to.recv_from(&mut [0; 100]).map_err(|error| error.to_string());
    until(&format!("{address} is reached"), receive).await.1
}

/// Likewise, but a rule must count the packet as dropped.
pub(super) async fn is_dropped(from: &UdpSocket, to: &UdpSocket, address: SocketAddr, packet: &[u8]) {
    let before = drops();
    from.send_to(packet, address).unwrap();
    until(&format!("a packet to {address} is dropped"), || {
        let dropped = expect_that(drops(), |drops| *drops > before);
        assert!(to.recv_from(&mut [0; 100]).is_err(), "{address} was reached:\n{}", rules());
        dropped
    })
    .await;
}

/// A socket in a pod, or on the node.
pub(super) fn socket(place: Option<&Host>, port: u16) -> UdpSocket {
    let deadline = Instant::now() + TIMEOUT;
    let bind = || loop {
        match UdpSocket::bind(("::", port)) {
            // A child process of another test holds a copy of the port's last socket until its exec.
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::yield_now()
            }
            result => break result.unwrap(),
        }
    };
    let socket = place.map_or_else(bind, |host| host.inside(bind).unwrap());
    socket.set_nonblocking(true).unwrap();
    socket.set_broadcast(true).unwrap();
    socket
}

/// An address as a socket of both families takes it.
pub(super) fn at(address: &str, port: u16) -> SocketAddr {
    match address.parse().unwrap() {
        IpAddr::V4(address) => (address.to_ipv6_mapped(), port).into(),
        address => (address, port).into(),
    }
}

/// Checks a new UDP flow from a pod to a pod or the node.
pub(super) async fn expect(allowed: bool, from: &Host, to: Option<&Host>, address: &str, port: u16) {
    let (from, to) = (socket(Some(from), 0), socket(to, port));
    if allowed {
        passes(&from, &to, at(address, port), b"x").await;
    } else {
        is_dropped(&from, &to, at(address, port), b"x").await;
    }
}

pub(super) fn addresses(number: u8) -> [String; 2] {
    [format!("10.77.0.{number}"), format!("fd77::{number}")]
}

/// A pod of the namespace `a` with the label `app=NAME`.
pub(super) fn pod(name: &str, node: &str) -> Value {
    let ports = json!([{"name": "game", "containerPort": 7000, "protocol": "UDP"}]);
    json!({
        "metadata": {"name": name, "namespace": "a", "uid": name, "labels": {"app": name}},
        "spec": {"nodeName": node, "containers": [{"name": "main", "ports": ports}]},
    })
}

pub(super) fn policy(name: &str, spec: Value) -> Value {
    json!({"metadata": {"name": name, "namespace": "a", "uid": name}, "spec": spec})
}

pub(super) struct Node {
    pub(super) server: Arc<Server>,
    pub(super) controller: Arc<Controller>,
    pub(super) dir: tempfile::TempDir,
    task: Option<Task>,
    bridge: Bridge,
}

impl Node {
    /// Takes the calling thread into the node's network. The kubelet has reported nothing yet.
    pub(super) fn new() -> Node {
        require(Need::Nft);
        let (bridge, server, dir) =
            (Bridge::new().unwrap(), Arc::new(Server::default()), tempfile::tempdir().unwrap());
        bridge.join().unwrap();
        sh(&format!(
            "ip address add {DNS}/32 dev lo; ip address add fd77::254/64 dev br0 nodad
             for f in /proc/sys/net/bridge/bridge-nf-call-ip*tables; do echo 1 >$f; done"
        ));
        for name in ["a", "kube-system"] {
            server.put(
                "namespaces",
                json!({"metadata": {"name": name, "uid": name, "labels": {"name": name}}}),
            );
        }
        let (controller, task) = Node::start(&server, &dir);
        Node { server, controller, dir, task: Some(task), bridge }
    }

    fn start(server: &Arc<Server>, dir: &tempfile::TempDir) -> (Arc<Controller>, Task) {
        let node = ObjectReference { name: Some("here".to_owned()), ..ObjectReference::default() };
        let mut config = Config::new(node, dir.path().join("checkpoint"));
        (config.local_dns, config.bridge) = (vec![DNS.parse().unwrap()], Some("br0"));
        let controller =
            Controller::new(config, server.clone(), Recorder::start(server.clone(), "test", "here"));
        let run = controller.clone().run();
        (controller, Task::spawn(async move { match run.await {} }))
    }

    pub(super) fn stop(&mut self) {
        self.task = None;
    }

    pub(super) fn restart(&mut self) {
        let (controller, task) = Node::start(&self.server, &self.dir);
        (self.controller, self.task) = (controller, Some(task));
    }

    /// The network of a pod with the [`addresses`] of a number.
    pub(super) fn sandbox(&self, number: u8) -> Host {
        let host = self.bridge.host(number).unwrap();
        host.script(&format!("ip address add fd77::{number}/64 dev eth0 nodad{AWAIT_NETWORK}")).unwrap();
        sh(AWAIT_NETWORK);
        host
    }

    pub(super) fn assign(&self, pod: &Value, number: u8) -> Pod {
        let pod = Pod::decode(pod.to_string().as_bytes()).unwrap();
        self.controller.assigned(&pod, &addresses(number).map(|text| text.parse().unwrap()));
        pod
    }

    pub(super) async fn admit(&self, pod: &Value, number: u8, start: Start) -> Result<(), String> {
        self.controller.admit(&self.assign(pod, number), start).await.map_err(|error| error.to_string())
    }

    /// Creates a pod and admits it, which also brings the rules up to date.
    pub(super) async fn run_pod(&self, name: &str, number: u8) {
        self.controller.restored();
        self.admit(&self.server.put("pods", pod(name, "here")), number, Start::Pod).await.unwrap();
    }

    /// Waits for an event that has all these parts.
    pub(super) async fn event(&self, parts: &[&str]) {
        let has = |event: &String| parts.iter().all(|part| event.contains(part));
        let events = || self.server.events.lock().clone();
        until(&format!("an event has {parts:?}"), || expect_that(events(), |events| events.iter().any(has)))
            .await;
    }
}
