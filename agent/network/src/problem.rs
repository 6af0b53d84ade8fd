//! What is wrong with a node's pod network, as node events and for `skiff status`.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_health::{Area, Check};
use skiff_kube::core::ObjectReference;
use skiff_kube::events::Recorder;
use tokio::time::Instant;

/// A lasting problem is reported again before its event expires.
const REPEAT: Duration = Duration::from_secs(30 * 60);
/// The most events of one pass.
const MAX_EVENTS: usize = 5;

/// The reason of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    ServiceProxyFailed,
    NodeAddressMissing,
    OverlayUnsupported,
    OverlayFailed,
    OverlayPortClosed,
    OverlayMtuTooLarge,
    InvalidOverlayConfig,
    HostFirewallDrops,
    MasqueradeFailed,
    HostPortsFailed,
    InvalidOverlayPeer,
}

impl Reason {
    /// Whether some of this node's traffic is lost for it.
    pub(crate) fn degrades(self) -> bool {
        !matches!(
            self,
            Reason::InvalidOverlayConfig | Reason::InvalidOverlayPeer | Reason::OverlayUnsupported
        )
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Reason::ServiceProxyFailed => "ServiceProxyFailed",
            Reason::NodeAddressMissing => "NodeAddressMissing",
            Reason::HostPortsFailed => "HostPortsFailed",
            Reason::OverlayUnsupported => "OverlayUnsupported",
            Reason::OverlayFailed => "OverlayFailed",
            Reason::OverlayPortClosed => "OverlayPortClosed",
            Reason::OverlayMtuTooLarge => "OverlayMTUTooLarge",
            Reason::InvalidOverlayConfig => "InvalidOverlayConfig",
            Reason::HostFirewallDrops => "HostFirewallDrops",
            Reason::MasqueradeFailed => "MasqueradeFailed",
            Reason::InvalidOverlayPeer => "InvalidOverlayPeer",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Problem {
    pub(crate) reason: Reason,
    pub(crate) message: String,
}

impl Problem {
    pub(crate) fn new(reason: Reason, message: impl Into<String>) -> Problem {
        Problem { reason, message: message.into() }
    }
}

/// Records a Warning event when a problem appears, and now and then while it lasts.
pub(crate) struct Reporter {
    recorder: Recorder,
    node: ObjectReference,
    reported: BTreeMap<Problem, Instant>,
    check: Check,
}

impl Reporter {
    pub(crate) fn new(recorder: Recorder, node: ObjectReference) -> Reporter {
        Reporter { recorder, node, reported: BTreeMap::new(), check: Check::new(Area::Node) }
    }

    /// Takes all problems that there are now.
    pub(crate) fn report(&mut self, mut problems: Vec<Problem>) {
        problems.sort();
        problems.dedup();
        self.check.set(problems.iter().map(|problem| problem.message.clone()));
        self.reported.retain(|problem, at| at.elapsed() < REPEAT && problems.binary_search(problem).is_ok());
        problems.retain(|problem| !self.reported.contains_key(problem));
        for problem in problems.into_iter().take(MAX_EVENTS) {
            // The firewall logs its own, since it also runs without a reporter.
            if !matches!(
                problem.reason,
                Reason::HostFirewallDrops | Reason::MasqueradeFailed | Reason::HostPortsFailed
            ) {
                tracing::warn!(reason = problem.reason.name(), "{}", problem.message);
            }
            self.recorder.warning(&self.node, problem.reason.name(), &problem.message);
            self.reported.insert(problem, Instant::now());
        }
    }
}
