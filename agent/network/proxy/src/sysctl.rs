//! The sysctls that flags ask for. Upstream: `cmd/kube-proxy/app/conntrack.go`.

use std::fs;

use tracing::warn;

use crate::blocking;
use crate::config::Conntrack;

/// Lets packets with a loopback address be routed, which node ports on 127.0.0.1 need.
pub(crate) async fn route_localnet(enabled: bool) {
    blocking(move || set("ipv4/conf/all/route_localnet", enabled.into())).await;
}

/// Call it once the rules are in force: they load conntrack.
pub(crate) async fn conntrack(settings: Conntrack) {
    blocking(move || {
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
        let max = u64::from(settings.max_per_core) * cores;
        let values = [
            ("max", if max == 0 { 0 } else { max.max(settings.min.into()) }),
            ("tcp_timeout_established", settings.tcp_established.as_secs()),
            ("tcp_timeout_close_wait", settings.tcp_close_wait.as_secs()),
            ("udp_timeout", settings.udp.as_secs()),
            ("udp_timeout_stream", settings.udp_stream.as_secs()),
            ("tcp_be_liberal", settings.tcp_be_liberal.into()),
        ];
        for (name, value) in values.into_iter().filter(|(_, value)| *value != 0) {
            set(&format!("netfilter/nf_conntrack_{name}"), value);
        }
    })
    .await;
}

fn set(name: &str, value: u64) {
    let (path, value) = (format!("/proc/sys/net/{name}"), value.to_string());
    // Where /proc/sys is read-only, a value that is right already is no fault.
    if !fs::read_to_string(&path).is_ok_and(|old| old.trim() == value)
        && let Err(error) = fs::write(&path, &value)
    {
        warn!(%error, "cannot set sysctl net.{} to {value}", name.replace('/', "."));
    }
}
