use std::net::SocketAddr;

use skiff_test_support::wait::{Poll, expect_that};
use skiff_tunnel::{Forwarder, Policy, Refusal, RefusalCode, Target, TunnelError};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;

use super::*;
use crate::records::{Change, in_memory};

const LONG: Duration = Duration::from_secs(60);

/// Allows one port of loopback.
struct Only(u16);

impl Policy for Only {
    fn resolve(&self, target: &Target) -> Result<SocketAddr, Refusal> {
        let address: SocketAddr = target.address().parse().unwrap();
        match address.ip().is_loopback() && address.port() == self.0 {
            true => Ok(address),
            false => Err(Refusal::new(RefusalCode::Forbidden, "no")),
        }
    }
}

fn node(name: &str, addresses: &[&str]) -> Node {
    let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
    Node { name: name.to_owned(), addresses, remote: None }
}

/// Connects a node whose agent allows this port; returns the agent's end and the server's guard.
async fn connect(tunnels: &Arc<NodeTunnels>, node: Node, port: u16) -> (Tunnel, JoinHandle<()>) {
    let (a, b) = duplex(4096);
    let admission = tunnels.admit(&node.name).unwrap();
    let (server, asked) = (tunnels.clone(), node.clone());
    let kept = tokio::spawn(async move { server.keep(asked, b, admission).await });
    let acceptor = Arc::new(Forwarder::new(Only(port), LONG));
    let agent = Tunnel::start(a, End::Client, Options::default(), acceptor).await.unwrap();
    let is_there =
        |status: &NodeStatus| status.node.name == node.name && status.node.addresses == node.addresses;
    Poll::new(LONG, Duration::from_millis(1))
        .until_async("the node is connected", async || {
            expect_that(tunnels.status(), |all| all.iter().any(is_there))
        })
        .await;
    (agent, kept)
}

#[tokio::test]
async fn a_port_of_a_node_is_reached_by_name_and_by_address() {
    let tunnels = NodeTunnels::new(in_memory());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (_agent, _kept) = connect(&tunnels, node("n1", &["10.0.0.1", "fd00::1"]), port).await;
    assert_eq!(tunnels.node_at("::ffff:10.0.0.1".parse().unwrap()).as_deref(), Ok("n1"));
    let mut stream = tunnels.dial("n1", port).await.unwrap();
    let (mut kubelet, _) = listener.accept().await.unwrap();
    stream.write_all(b"question").await.unwrap();
    stream.shutdown().await.unwrap();
    let mut text = String::new();
    kubelet.read_to_string(&mut text).await.unwrap();
    kubelet.write_all(b"answer").await.unwrap();
    drop(kubelet);
    stream.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "questionanswer", "one way ends before the other");
}

#[tokio::test]
async fn a_dial_waits_for_a_tunnel_and_the_agent_judges_the_address() {
    let tunnels = NodeTunnels::new(in_memory());
    tunnels.wait_for("n1", Duration::from_millis(1)).await;
    assert!(!tunnels.is_connected("n1"));
    let waiting = timeout(LONG, tunnels.wait_for("n1", 2 * LONG));
    let (waited, _connected) = tokio::join!(waiting, connect(&tunnels, node("n1", &[]), 1));
    assert!(waited.is_ok() && tunnels.is_connected("n1"));
    let refused = tunnels.dial_address("n1", "192.0.2.7:1".parse().unwrap()).await.unwrap_err();
    assert!(refused.to_string().contains("192.0.2.7:1 is neither in its pod CIDRs"), "{refused}");
}

#[tokio::test]
async fn who_cannot_be_reached_is_said_with_the_reason() {
    let records = in_memory();
    let tunnels = NodeTunnels::new(records.clone());
    // Bound and not listening: it refuses connections, and nobody else gets the port.
    let refusing = TcpSocket::new_v4().unwrap();
    refusing.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let gone = refusing.local_addr().unwrap().port();
    let (_n1, _kept1) = connect(&tunnels, node("n1", &["10.0.0.1", "10.0.0.9"]), gone).await;
    let (_n2, _kept2) = connect(&tunnels, node("n2", &["10.0.0.2", "10.0.0.9"]), gone).await;
    let error = async |node: &str, port| tunnels.dial(node, port).await.unwrap_err();
    assert_eq!(error("n1", 22).await, DialError::Forbidden { node: "n1".to_owned(), port: 22 });
    assert!(matches!(error("n1", gone).await, DialError::Unreachable { .. }));
    assert_eq!(error("n3", gone).await, DialError::NoSuchNode("n3".to_owned()));
    let known = Change::Put("/skiff/node-password/n3".to_owned(), "{}".into());
    records.change(&[known]).await.unwrap();
    assert_eq!(error("n3", gone).await, DialError::NotConnected("n3".to_owned()));
    let (shared, unknown) = ("10.0.0.9".parse().unwrap(), "10.0.0.3".parse().unwrap());
    assert_eq!(tunnels.node_at(shared), Err(DialError::SharedAddress(shared)));
    assert_eq!(tunnels.node_at(unknown), Err(DialError::NoSuchAddress(unknown)));
}

#[tokio::test]
async fn the_newest_tunnel_of_a_node_counts_and_one_that_ended_is_gone() {
    let tunnels = NodeTunnels::new(in_memory());
    let (older, kept_older) = connect(&tunnels, node("n1", &["10.0.0.1"]), 1).await;
    let (newer, kept_newer) = connect(&tunnels, node("n1", &["10.0.0.2"]), 1).await;
    assert!(matches!(older.ended().await, TunnelError::ClosedByPeer(_)));
    kept_older.await.unwrap();
    assert_eq!(tunnels.node_at("10.0.0.2".parse().unwrap()).as_deref(), Ok("n1"));
    assert_eq!(newer.end(), None, "the end of the older one took the newer one along");
    newer.close("the agent stops");
    kept_newer.await.unwrap();
    assert!(tunnels.status().is_empty());
}

#[tokio::test]
async fn there_are_as_many_nodes_as_the_bound_says() {
    let tunnels = NodeTunnels::new(in_memory());
    *tunnels.registry.lock() = Registry::new(1);
    let (_n1, _kept) = connect(&tunnels, node("n1", &[]), 1).await;
    assert_eq!(tunnels.admit("n2").unwrap_err(), AdmitError::Full);
    let admissions: Vec<Admission> = (0..MAX_STARTING).map(|_| tunnels.admit("n1").unwrap()).collect();
    assert_eq!(tunnels.admit("n1").unwrap_err(), AdmitError::Busy);
    drop(admissions);
    assert!(tunnels.admit("n1").is_ok());
}

#[tokio::test]
async fn a_server_that_leaves_waits_for_its_nodes_and_for_what_is_carried() {
    let tunnels = NodeTunnels::new(in_memory());
    assert!(!tunnels.leave().await);
    let tunnels = NodeTunnels::new(in_memory());
    let (agent, _kept) = connect(&tunnels, node("n1", &[]), 1).await;
    let place = tunnels.carry().unwrap();
    let told = async {
        assert!(agent.leaving().await);
        agent.leave();
    };
    let (connected, ()) = tokio::join!(tunnels.leave(), told);
    assert!(connected && agent.end().is_none(), "what is under way goes on");
    assert_eq!(tunnels.admit("n1").unwrap_err(), AdmitError::Leaving);
    let drained = tokio::spawn({
        let tunnels = tunnels.clone();
        async move { tunnels.drained().await }
    });
    tokio::task::yield_now().await;
    assert!(!drained.is_finished());
    drop(place);
    timeout(LONG, drained).await.expect("in time").unwrap();
}
