//! The embedded etcd's flags: `skiff etcd` with the server's certificates, on K3s's ports. K3s: `cluster` of
//! `pkg/etcd/etcd.go`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use skiff_control_plane::etcd::member::{CLIENT_PORT, EtcdMember, METRICS_PORT, PEER_PORT, initial_cluster};
use skiff_control_plane::pki::{Ca, Pki};
use skiff_control_plane::supervisor::JoinedMember;

use super::config::Config;
use crate::cli::table::ETCD;
use crate::cli::{Request, Settings};
use crate::config::{CacheSizes, Config as EtcdConfig};

/// The member's configuration. `members` are those of the cluster it joins.
///
/// # Errors
/// It is invalid, possibly because of `--etcd-arg`.
pub(super) fn settings(
    config: &Config,
    pki: &Pki,
    member: &EtcdMember,
    members: Option<&[JoinedMember]>,
    expose_metrics: bool,
    extra_args: &[String],
) -> Result<EtcdConfig, String> {
    let local = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let listen = |scheme: &str, port| {
        let any: IpAddr = if member.address.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        match (config.etcd_advertise, SocketAddr::new(member.address, port)) {
            // This host does not have that address.
            (Some(_), _) => format!("{scheme}://{}", SocketAddr::new(any, port)),
            (None, own) if own == local(port) => format!("{scheme}://{own}"),
            (None, own) => format!("{scheme}://{own},{scheme}://{}", local(port)),
        }
    };
    let metrics = match expose_metrics {
        true => listen("http", METRICS_PORT),
        false => format!("http://{}", local(METRICS_PORT)),
    };
    let (state, cluster) = match members {
        Some(members) => ("existing", initial_cluster(members)),
        None => ("new", format!("{}={}", member.name, member.peer_url())),
    };
    let file = |path: &str, ending: &str| pki.file(path, ending).display().to_string();
    let flags = [
        ("name", member.name.clone()),
        ("data-dir", config.layout.etcd().display().to_string()),
        ("listen-client-urls", listen("https", CLIENT_PORT)),
        ("advertise-client-urls", member.client_url()),
        ("listen-peer-urls", listen("https", PEER_PORT)),
        ("initial-advertise-peer-urls", member.peer_url()),
        ("listen-metrics-urls", metrics),
        ("initial-cluster", cluster),
        ("initial-cluster-state", state.to_owned()),
        // As in K3s. Its 500 ms heartbeat is not adopted: 100 ms detects a crashed leader sooner.
        ("election-timeout", "5000".to_owned()),
        ("cert-file", file("etcd/server-client", "crt")),
        ("key-file", file("etcd/server-client", "key")),
        ("trusted-ca-file", file(Ca::EtcdServer.path(), "crt")),
        ("client-cert-auth", "true".to_owned()),
        ("peer-cert-file", file("etcd/peer-server-client", "crt")),
        ("peer-key-file", file("etcd/peer-server-client", "key")),
        ("peer-trusted-ca-file", file(Ca::EtcdPeer.path(), "crt")),
        ("peer-client-cert-auth", "true".to_owned()),
        // The peer CA signs only servers, which may connect from any of their addresses or through a gateway.
        ("peer-skip-client-san-verification", "true".to_owned()),
    ];
    let own = flags.iter().map(|(flag, value)| format!("--{flag}={value}"));
    let extra_args = extra_args.iter().map(|text| format!("--{}", text.trim_start_matches('-')));
    let invalid = |problem: String| match extra_args.len() {
        0 => problem,
        _ => format!("invalid embedded datastore configuration (check --etcd-arg): {problem}"),
    };
    match Settings::parse(&ETCD, own.chain(extra_args.clone()), []) {
        Ok(Request::Run(settings)) => {
            let config = EtcdConfig::from_settings(&settings).map_err(invalid)?;
            let memory_bytes = skiff_kube::memory::limit();
            Ok(EtcdConfig { caches: CacheSizes::embedded(memory_bytes), ..config })
        }
        Ok(_) => Err("--etcd-arg must not be help or version".to_owned()),
        Err(error) => Err(invalid(error.to_string())),
    }
}
