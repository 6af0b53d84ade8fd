//! Warnings about policies and the node. Each is recorded when it arises, and not at every reconciliation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use skiff_health::{Area, Check};
use skiff_kube::Object;
use skiff_kube::api::networking::v1::NetworkPolicy;
use skiff_kube::core::ObjectReference;
use skiff_kube::events::Recorder;
use skiff_nftables::Family;

use crate::{Error, blocking};

/// New events of one namespace in one reconciliation. The others follow later, and do not fill the node's queue.
const MAX_BURST: usize = 10;
/// How long the first lists of the informers and of the kubelet may take before that is a fault.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Events<'a> {
    recorder: &'a Recorder,
    node: &'a ObjectReference,
    failure: Option<String>,
    /// With the UID of their policy.
    problems: BTreeSet<(String, String)>,
    sysctls_off: Vec<&'static str>,
    /// Since when the rules are not current.
    outdated_since: Option<Instant>,
    rules_check: Check,
    bridge_check: Check,
}

impl<'a> Events<'a> {
    pub(crate) fn new(recorder: &'a Recorder, node: &'a ObjectReference) -> Events<'a> {
        Events {
            recorder,
            node,
            failure: None,
            problems: BTreeSet::new(),
            sysctls_off: Vec::new(),
            outdated_since: None,
            rules_check: Check::new(Area::Node),
            bridge_check: Check::new(Area::Node),
        }
    }

    fn warn_node(&self, reason: &str, message: String) {
        tracing::warn!("{message}");
        self.recorder.warning(self.node, reason, message);
    }

    pub(crate) fn node_failure(&mut self, error: Option<&Error>) {
        let failure = error.map(ToString::to_string);
        if let Some(cause) = failure.as_ref().filter(|_| failure != self.failure) {
            self.warn_node("NetworkPolicyFailed", format!("Cannot program NetworkPolicies: {cause}"));
        }
        self.failure = failure;
    }

    /// Reports to `skiff status` why the rules are not current. That includes a slow start, which gets no event.
    pub(crate) fn not_current(&mut self, error: Option<&Error>) {
        self.outdated_since = error.map(|_| self.outdated_since.unwrap_or_else(Instant::now));
        let lasted = self.outdated_since.map(|since| since.elapsed()).unwrap_or_default();
        self.rules_check.set(error.and_then(|cause| fault(cause, lasted)));
    }

    pub(crate) fn policy_problems<'p>(&mut self, all: impl Iterator<Item = (&'p NetworkPolicy, &'p String)>) {
        let reported = std::mem::take(&mut self.problems);
        let mut bursts = BTreeMap::<&str, usize>::new();
        for (policy, problem) in all {
            let entry = (policy.uid().to_owned(), problem.clone());
            if !reported.contains(&entry) {
                let burst = bursts.entry(policy.namespace()).or_default();
                *burst += 1;
                if *burst > MAX_BURST {
                    continue;
                }
                tracing::warn!(policy = %policy.key(), problem, "cannot program a NetworkPolicy");
                self.recorder.warning(&policy.reference(), "NetworkPolicyInvalid", problem);
            }
            self.problems.insert(entry);
        }
    }

    /// Warns if bridged packets of the families of some pod addresses bypass netfilter.
    pub(crate) async fn check_bridge_netfilter(&mut self, addresses: impl Iterator<Item = IpAddr>) {
        let families: BTreeSet<Family> = addresses.map(Family::of).collect();
        let off: Vec<_> = blocking(move || {
            let names = families.into_iter().map(|family| match family {
                Family::V4 => "bridge-nf-call-iptables",
                Family::V6 => "bridge-nf-call-ip6tables",
            });
            let value =
                |name| std::fs::read_to_string(format!("/proc/sys/net/bridge/{name}")).unwrap_or_default();
            names.filter(|name| value(*name).trim() != "1").collect()
        })
        .await;
        let message = |name: &str| {
            format!(
                "NetworkPolicies are not enforced between pods on one bridge: load the kernel module \
                 br_netfilter and set the sysctl net.bridge.{name} to 1"
            )
        };
        for name in off.iter().filter(|name| !self.sysctls_off.contains(name)) {
            self.warn_node("BridgeNetfilterDisabled", message(name));
        }
        self.bridge_check.set(off.iter().copied().map(message));
        self.sysctls_off = off;
    }

    /// Without rules, it does not matter what bypasses them.
    pub(crate) fn no_rules(&self) {
        self.bridge_check.pass();
    }
}

/// What to say of rules that have not been current for some time; nothing while first lists are merely under way.
fn fault(cause: &Error, lasted: Duration) -> Option<String> {
    let is_waiting = matches!(cause, Error::Api(skiff_kube::Error::NotSynced) | Error::NotRestored);
    (!is_waiting || lasted >= SYNC_TIMEOUT).then(|| format!("cannot program NetworkPolicies: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_first_lists_is_a_fault_only_if_it_lasts() {
        for waiting in [Error::Api(skiff_kube::Error::NotSynced), Error::NotRestored] {
            assert_eq!(fault(&waiting, Duration::from_secs(1)), None);
            assert!(fault(&waiting, SYNC_TIMEOUT).is_some());
        }
        let refused = Error::Api(skiff_kube::Error::Transport("connection refused".to_owned()));
        assert!(fault(&refused, Duration::ZERO).unwrap().ends_with("connection refused"));
    }
}
