//! The sysctls of kube-proxy. Upstream: `cmd/kube-proxy/app/conntrack.go`; K3s: `pkg/agent/syssetup`.

use std::{fs, io};

use tracing::{debug, warn};

use crate::blocking;
use crate::config::{Conntrack, Options};

/// Lets packets with a loopback address be routed, which node ports on 127.0.0.1 need.
pub(crate) async fn route_localnet(enabled: bool) {
    if let Err(error) = blocking(move || set("ipv4/conf/all/route_localnet", enabled.into())).await {
        warn!(%error, "cannot set sysctl net.ipv4.conf.all.route_localnet");
    }
}

/// Sets the conntrack sysctls, once conntrack is loaded. A table that is larger than the default stays so.
pub async fn configure_conntrack(settings: Conntrack) {
    blocking(move || {
        let defaults = values(&Options::default().conntrack);
        for ((name, value), (_, default)) in values(&settings).into_iter().zip(defaults) {
            let path = format!("netfilter/nf_conntrack_{name}");
            if value == 0 || name == "max" && value == default && get(&path) > Some(value) {
                continue;
            }
            match set(&path, value) {
                Ok(()) => {}
                // In a container the table's size is the host's to set.
                Err(error) if value == default => debug!(%error, "cannot set nf_conntrack_{name}"),
                Err(error) => warn!(%error, "cannot set sysctl net.netfilter.nf_conntrack_{name} to {value}"),
            }
        }
    })
    .await;
}

fn values(settings: &Conntrack) -> [(&'static str, u64); 6] {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    let max = u64::from(settings.max_per_core) * cores;
    [
        ("max", if max == 0 { 0 } else { max.max(settings.min.into()) }),
        ("tcp_timeout_established", settings.tcp_established.as_secs()),
        ("tcp_timeout_close_wait", settings.tcp_close_wait.as_secs()),
        ("udp_timeout", settings.udp.as_secs()),
        ("udp_timeout_stream", settings.udp_stream.as_secs()),
        ("tcp_be_liberal", settings.tcp_be_liberal.into()),
    ]
}

fn get(name: &str) -> Option<u64> {
    fs::read_to_string(format!("/proc/sys/net/{name}")).ok()?.trim().parse().ok()
}

fn set(name: &str, value: u64) -> io::Result<()> {
    // Where /proc/sys is read-only, a value that is right already is no fault.
    if get(name) == Some(value) {
        Ok(())
    } else {
        fs::write(format!("/proc/sys/net/{name}"), value.to_string())
    }
}
