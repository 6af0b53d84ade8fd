//! Probes peers over the overlay, and names a closed port or a wrong MTU. Flannel has no counterpart.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use skiff_kube::Api;
use skiff_kube::core::Node;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{info, warn};

use super::conf::Conf;
use super::icmp;
use super::lease::{Data, Peer};
use crate::problem::{Problem, Reason};

/// Between two probes, of whichever peers: the bound of the rate.
const PAUSE: Duration = Duration::from_millis(250);
/// Between two probes of a peer whose state is known.
const INTERVAL: Duration = Duration::from_secs(20);
/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(1);
/// An echo without an answer is sent again after this long, twice.
const RESEND: Duration = Duration::from_millis(100);
/// How long a report waits for the API server to confirm that this node still exists.
const API_TIMEOUT: Duration = Duration::from_secs(5);
/// Probes in a row that must agree.
const STRIKES: u32 = 3;
/// Longer than a Node stays Ready after its agent has stopped.
const READY_GRACE: Duration = Duration::from_secs(120);
const KUBELET_PORT: u16 = 10250;
/// The size of the packet that every path takes.
const SMALL: u32 = 64;

/// One family of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    name: String,
    ready: bool,
    pub(super) cidr: IpNet,
    public_ip: IpAddr,
    /// The tunnel's UDP port; `None` for a direct route.
    port: Option<u16>,
    /// The largest packet of a pod, and what the tunnel adds to it.
    mtu: u32,
    overhead: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It works, or nothing can be said.
    Fine,
    /// Nothing passes, and the peer's agent is known to run or not.
    Silent { agent_runs: bool },
    /// Only small packets pass.
    TooLarge,
}

impl Target {
    pub(super) fn new(peer: &Peer, conf: &Conf, tunnel: bool, mtu: u32) -> Target {
        let Peer { name, ready, lease } = peer.clone();
        let port = if let Data::Wireguard(_, port) = lease.data { port } else { conf.port(lease.family()) };
        let overhead = if tunnel { conf.backend.overhead(lease.family()) } else { 0 };
        Target {
            name,
            ready,
            cidr: lease.cidr,
            public_ip: lease.public_ip,
            port: tunnel.then_some(port),
            mtu,
            overhead,
        }
    }

    /// Without a tunnel, a peer has no address in its podCIDR before its first pod.
    fn address(&self) -> IpAddr {
        if self.port.is_some() { self.cidr.network() } else { self.public_ip }
    }

    /// Whether one of three packets of a size is echoed, since any may be lost by chance.
    async fn echoes(&self, size: u32) -> io::Result<bool> {
        let attempt = |earlier: u32| async move {
            sleep(RESEND * earlier).await;
            match icmp::echo(self.address(), size, TIMEOUT).await {
                Ok(false) => Ok(()),
                // It ends the other attempts.
                decided => Err(decided),
            }
        };
        tokio::try_join!(attempt(0), attempt(1), attempt(2)).err().unwrap_or(Ok(false))
    }

    pub(super) async fn probe(&self) -> io::Result<Outcome> {
        let (full, small) = tokio::join!(self.echoes(self.mtu), self.echoes(SMALL));
        match (full?, small?) {
            (true, _) => return Ok(Outcome::Fine),
            (false, true) => return Ok(Outcome::TooLarge),
            (false, false) if self.port.is_none() => return Ok(Outcome::Fine),
            (false, false) => {}
        }
        let connect = |ip: IpAddr| async move {
            let connected = timeout(TIMEOUT, TcpStream::connect((ip, KUBELET_PORT))).await;
            connected.ok().map(|connected| connected.map(drop).map_err(|error| error.kind()))
        };
        Ok(match tokio::join!(connect(self.address()), connect(self.public_ip)) {
            // The peer only ignores echo requests.
            (Some(Ok(()) | Err(io::ErrorKind::ConnectionRefused)), _) => Outcome::Fine,
            // A peer that has rebooted has no device until its agent runs.
            (_, kubelet) => Outcome::Silent { agent_runs: kubelet == Some(Ok(())) },
        })
    }

    /// The largest packet that passes, by bisection.
    pub(super) async fn path_mtu(&self) -> io::Result<u32> {
        let (mut passes, mut lost) = (SMALL, self.mtu);
        while lost > passes + 1 {
            let size = passes.midpoint(lost);
            *(if self.echoes(size).await? { &mut passes } else { &mut lost }) = size;
        }
        Ok(passes + self.overhead)
    }

    /// `None` if packets were lost for another reason than their size.
    pub(super) async fn problem(&self, outcome: Outcome) -> io::Result<Option<Problem>> {
        let Target { name, public_ip, .. } = self;
        if outcome == Outcome::TooLarge {
            let (sent, found) = (self.mtu + self.overhead, self.path_mtu().await?);
            // A bisection gives some size even if the path has failed or recovered meanwhile.
            let largest = found - self.overhead;
            if tokio::try_join!(self.echoes(largest), self.echoes(largest + 1))? != (true, false) {
                return Ok(None);
            }
            let message = format!(
                "Packets of {sent} bytes to node {name} ({public_ip}) are lost, and the largest that pass have \
                 {found}: correct the MTU of the network, or set Backend.MTU to {found} in --flannel-conf on all nodes"
            );
            return Ok(Some(Problem::new(Reason::OverlayMtuTooLarge, message)));
        }
        let message = format!(
            "Node {name} is running but does not answer over the overlay: open UDP port {} between this node \
             and {public_ip}, in both directions",
            self.port.unwrap_or_default()
        );
        Ok(Some(Problem::new(Reason::OverlayPortClosed, message)))
    }
}

/// What the probes of a target have found.
struct State {
    target: Target,
    due: Instant,
    /// The last outcome, how often in a row, and since when.
    streak: (Outcome, u32, Instant),
    problem: Option<Problem>,
}

impl State {
    fn new(target: Target) -> State {
        State { target, due: Instant::now(), streak: (Outcome::Fine, 0, Instant::now()), problem: None }
    }

    /// Notes an outcome, and answers whether it is now certain enough to be reported.
    fn note(&mut self, outcome: Outcome) -> bool {
        let now = Instant::now();
        if self.streak.0 != outcome {
            (self.streak, self.problem) = ((outcome, 0, now), None);
        }
        self.streak.1 = self.streak.1.saturating_add(1);
        let settled = outcome == Outcome::Fine || self.streak.1 >= STRIKES;
        self.due = if settled { now + INTERVAL } else { now };
        match outcome {
            Outcome::Fine => false,
            Outcome::Silent { agent_runs: false } => settled && now >= self.streak.2 + READY_GRACE,
            Outcome::Silent { agent_runs: true } | Outcome::TooLarge => settled,
        }
    }

    async fn probe(&mut self, api: &Api<Node>, node: &str) -> io::Result<()> {
        let (outcome, failed) = (self.target.probe().await?, self.problem.is_some());
        if self.note(outcome) && self.problem.is_none() {
            if !is_deleted(api.get(node)).await {
                self.problem = self.target.problem(outcome).await?;
            }
        } else if failed && outcome == Outcome::Fine {
            info!(node = self.target.name, cidr = %self.target.cidr, "the peer answers over the overlay again");
        }
        Ok(())
    }
}

/// Whether a read of this node's Node shows that it was deleted, after which peers drop their routes to it. Its
/// informer may never learn that, because the deletion also revokes its certificate.
async fn is_deleted(read: impl Future<Output = Result<Node, skiff_kube::Error>>) -> bool {
    matches!(timeout(API_TIMEOUT, read).await, Ok(Err(error)) if matches!(error.code(), Some(401 | 404)))
}

/// Probes the Ready ones of `targets`, one at a time, and publishes what is wrong.
pub(super) async fn run(
    mut targets: watch::Receiver<Vec<Target>>,
    report: watch::Sender<Vec<Problem>>,
    api: &Api<Node>,
    node: &str,
) -> Infallible {
    let mut states: BTreeMap<IpNet, State> = BTreeMap::new();
    loop {
        if targets.has_changed().unwrap_or(false) {
            let mut old = std::mem::take(&mut states);
            for target in targets.borrow_and_update().iter().filter(|target| target.ready) {
                let kept = old.remove(&target.cidr).filter(|state| state.target == *target);
                states.insert(target.cidr, kept.unwrap_or_else(|| State::new(target.clone())));
            }
        }
        let problems: Vec<Problem> = states.values().filter_map(|state| state.problem.clone()).collect();
        report.send_if_modified(|old| std::mem::replace(old, problems.clone()) != problems);

        let next = states.values_mut().min_by_key(|state| state.due);
        let due = next.as_ref().map_or(Instant::now() + INTERVAL, |state| state.due);
        tokio::select! {
            biased;
            Ok(()) = targets.changed() => targets.mark_changed(),
            () = sleep_until(due) => {
                if let Some(state) = next && let Err(error) = state.probe(api, node).await {
                    warn!(%error, "cannot probe peers over the overlay");
                    sleep(INTERVAL * 30).await;
                }
                sleep(PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeated_outcome_is_reported_and_silence_of_an_unknown_agent_only_after_the_grace() {
        let (cidr, public_ip) = ("10.42.1.0/24".parse().unwrap(), "10.0.0.2".parse().unwrap());
        let target = Target {
            name: "b".into(),
            ready: true,
            cidr,
            public_ip,
            port: Some(8472),
            mtu: 1450,
            overhead: 50,
        };
        let mut state = State::new(target);
        let (closed, unknown) = (Outcome::Silent { agent_runs: true }, Outcome::Silent { agent_runs: false });
        let outcomes = [closed, closed, Outcome::Fine, closed, closed, closed];
        assert_eq!(outcomes.map(|outcome| state.note(outcome)), [false, false, false, false, false, true]);
        assert_eq!([unknown; 5].map(|outcome| state.note(outcome)), [false; 5]);
        state.streak.2 -= READY_GRACE;
        assert!(state.note(unknown));
    }

    #[tokio::test]
    async fn only_a_missing_node_or_a_revoked_certificate_counts_as_a_deletion() {
        use std::future::ready;

        use skiff_kube::Error;

        for (code, expected) in [(401, true), (404, true), (429, false), (503, false)] {
            assert_eq!(is_deleted(ready(Err(Error::from_response(code, b"")))).await, expected, "{code}");
        }
        assert!(!is_deleted(ready(Err(Error::Transport("refused".to_owned())))).await);
        assert!(!is_deleted(ready(Ok(Node::default()))).await);
    }
}
