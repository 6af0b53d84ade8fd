//! Which sysctls a pod may set. Upstream: `pkg/kubelet/sysctl`.

use skiff_kube::core::Pod;
use skiff_kube::pod::spec;

use super::Rejection;
use crate::sysctl::{is_of_ipc, normalize};

/// Those with which a pod can harm only itself.
const SAFE: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];

pub(super) fn check(pod: &Pod, allowed: &[String]) -> Result<(), Rejection> {
    let spec = spec(pod);
    for sysctl in spec.security_context.iter().flat_map(|context| context.sysctls.iter().flatten()) {
        let name = normalize(&sysctl.name);
        let covers = |pattern: String| {
            pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
        };
        let problem = if !SAFE.contains(&name.as_str())
            && !allowed.iter().map(|pattern| normalize(pattern)).any(covers)
        {
            "not allowlisted"
        } else if name.starts_with("net.") && spec.host_network == Some(true) {
            "not allowed with host net enabled"
        } else if is_of_ipc(&name) && spec.host_ipc == Some(true) {
            "not allowed with host ipc enabled"
        } else {
            continue;
        };
        return Err(Rejection::Sysctl(name, problem));
    }
    Ok(())
}
