//! Which controls a standard has, and how their violations are worded.
//!
//! Upstream: `k8s.io/pod-security-admission/policy`.

use std::borrow::Borrow;

use super::pod::Pod;
use super::policy::{Level, Standard, Version};
use super::{baseline, restricted};

/// A control that a pod violates.
pub(super) struct Violation {
    pub(super) reason: &'static str,
    detail: String,
}

pub(super) fn violation(reason: &'static str, detail: String) -> Option<Violation> {
    Some(Violation { reason, detail })
}

type Check = fn(&Pod, Version) -> Option<Violation>;

/// The controls of `baseline`, in message order, each with the minor version from which a
/// `restricted` control replaces it at that level.
const BASELINE: [(Check, Option<u64>); 12] = [
    (baseline::app_armor, None),
    (baseline::capabilities, Some(22)),
    (baseline::host_namespaces, None),
    (baseline::host_path_volumes, Some(0)),
    (baseline::host_ports, None),
    (baseline::probe_hosts, None),
    (baseline::privileged, None),
    (baseline::proc_mount, Some(35)),
    (baseline::se_linux, None),
    (baseline::seccomp, Some(19)),
    (baseline::sysctls, None),
    (baseline::host_process, None),
];

/// The controls of `restricted`, each with the minor version that added it.
const RESTRICTED: [(Check, u64); 7] = [
    (restricted::privilege_escalation, 8),
    (restricted::capabilities, 22),
    (restricted::proc_mount, 35),
    (restricted::volume_types, 0),
    (restricted::run_as_non_root, 0),
    (restricted::run_as_user, 23),
    (restricted::seccomp, 19),
];

pub(super) fn violations(pod: &Pod, Standard { level, version }: Standard) -> Vec<Violation> {
    if level == Level::Privileged {
        return Vec::new();
    }
    let is_restricted_since = |minor| level == Level::Restricted && version.since(minor);
    let baseline = BASELINE.iter().filter(|(_, replaced)| !replaced.is_some_and(is_restricted_since));
    let restricted = RESTRICTED.iter().filter(|(_, since)| is_restricted_since(*since));
    let checks = baseline.map(|(check, _)| check).chain(restricted.map(|(check, _)| check));
    checks.filter_map(|check| check(pod, version)).collect()
}

/// `PodSecurity "baseline:latest": reason (detail), ...`, if the pod violates the standard.
pub(super) fn verdict(pod: &Pod, standard: Standard) -> Option<String> {
    let all = violations(pod, standard).into_iter();
    let all: Vec<String> = all.map(|Violation { reason, detail }| format!("{reason} ({detail})")).collect();
    (!all.is_empty()).then(|| format!("PodSecurity \"{standard}\": {}", all.join(", ")))
}

pub(super) fn plural(noun: &str, count: usize) -> String {
    if count == 1 { noun.to_owned() } else { format!("{noun}s") }
}

pub(super) fn uses(count: usize) -> &'static str {
    if count == 1 { "uses" } else { "use" }
}

pub(super) fn quoted(items: &[impl Borrow<str>]) -> String {
    format!("\"{}\"", items.join("\", \""))
}

/// `volume "a"`, `volumes "a", "b"`.
pub(super) fn named(noun: &str, names: &[impl Borrow<str>]) -> String {
    format!("{} {}", plural(noun, names.len()), quoted(names))
}
