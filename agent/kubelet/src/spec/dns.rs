//! A pod's resolver configuration. Upstream: `pkg/kubelet/network/dns`.

use std::collections::HashSet;
use std::fs;
use std::net::IpAddr;
use std::sync::Once;

use skiff_cri::pb::DnsConfig;
use skiff_kube::Object;
use skiff_kube::core::Pod;
use skiff_kube::pod::spec;

use super::{SpecError, is_host_network};
use crate::Config;

/// The second has the servers behind systemd-resolved's stub.
const RESOLV_CONFS: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];
const STUBS: [&str; 2] = ["127.0.0.53", "127.0.0.54"];
/// K3s's, for a node without a server that the pod can reach.
const PUBLIC_SERVERS: [&str; 2] = ["8.8.8.8", "2001:4860:4860::8888"];
/// What resolvers can take.
const MAX_SERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_BYTES: usize = 2048;

/// The node's configuration, as far as the pod can use it. It blocks.
pub(super) fn of_node(config: &Config, host_network: bool) -> Result<DnsConfig, SpecError> {
    if let Some(path) = &config.resolv_conf {
        return fs::read_to_string(path)
            .map(|text| parse(&text))
            .map_err(|error| SpecError::File(path.clone(), error));
    }
    Ok(choose(RESOLV_CONFS.map(|path| parse(&fs::read_to_string(path).unwrap_or_default())), host_network))
}

/// K3s: `locateOrGenerateResolvConf`.
fn choose([mut usual, mut behind_stub]: [DnsConfig; 2], host_network: bool) -> DnsConfig {
    let has_stub = usual.servers.iter().any(|server| STUBS.contains(&server.as_str()));
    // A pod has a loopback and a link of its own.
    let is_reachable = |address: IpAddr| {
        let is_link_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
        !(address.is_loopback() || address.is_unspecified() || address.is_multicast() || is_link_local)
    };
    for candidate in [&mut usual, &mut behind_stub] {
        candidate.servers.retain(|server| host_network || server.parse().is_ok_and(is_reachable));
    }
    if (has_stub || usual.servers.is_empty()) && !behind_stub.servers.is_empty() {
        return behind_stub;
    }
    if usual.servers.is_empty() {
        static WARNING: Once = Once::new();
        WARNING.call_once(|| {
            tracing::warn!(
                "/etc/resolv.conf has no nameserver that pods can reach; those with dnsPolicy Default get {}. \
                 --resolv-conf names another file",
                PUBLIC_SERVERS[0]
            );
        });
        usual.servers = PUBLIC_SERVERS.map(str::to_owned).into();
    }
    usual
}

fn parse(text: &str) -> DnsConfig {
    let mut dns = DnsConfig::default();
    for line in text.trim_start_matches('\u{feff}').lines() {
        let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace();
        match words.next() {
            Some("nameserver") => dns.servers.extend(words.next().map(str::to_owned)),
            Some("search") => {
                let domains =
                    words.map(|domain| domain.trim_end_matches('.')).filter(|domain| !domain.is_empty());
                dns.searches = domains.map(str::to_owned).collect();
            }
            Some("options") => dns.options.extend(words.map(str::to_owned)),
            _ => {}
        }
    }
    dns
}

/// Keeps the last option of each name.
fn merge_options(options: &mut Vec<String>) {
    let mut seen = HashSet::new();
    options.reverse();
    options.retain(|option| seen.insert(option.split(':').next().map(str::to_owned)));
    options.reverse();
}

/// The pod's configuration, and whether something was left out to fit the limits.
pub(super) fn of_pod(config: &Config, pod: &Pod, node: DnsConfig) -> (DnsConfig, bool) {
    let cluster_first = match spec(pod).dns_policy.as_deref() {
        Some("None" | "Default") => false,
        Some("ClusterFirstWithHostNet") => true,
        _ => !is_host_network(pod),
    };
    let mut dns = if spec(pod).dns_policy.as_deref() == Some("None") { DnsConfig::default() } else { node };
    if cluster_first && !config.cluster_dns.is_empty() {
        let domain = &config.cluster_domain;
        dns.servers = config.cluster_dns.iter().map(ToString::to_string).collect();
        dns.options = vec!["ndots:5".to_owned()];
        if !domain.is_empty() {
            dns.searches.splice(
                ..0,
                [format!("{}.svc.{domain}", pod.namespace()), format!("svc.{domain}"), domain.clone()],
            );
        }
    }
    if let Some(own) = spec(pod).dns_config.clone() {
        dns.servers.extend(own.nameservers.into_iter().flatten());
        dns.searches.extend(own.searches.into_iter().flatten());
        for option in own.options.into_iter().flatten() {
            let (name, value) =
                (option.name.unwrap_or_default(), option.value.filter(|value| !value.is_empty()));
            dns.options.push(value.map_or(name.clone(), |value| format!("{name}:{value}")));
        }
    }
    merge_options(&mut dns.options);
    for list in [&mut dns.servers, &mut dns.searches] {
        let mut seen = HashSet::new();
        list.retain(|item| seen.insert(item.clone()));
    }
    let before = dns.servers.len() + dns.searches.len();
    dns.servers.truncate(MAX_SERVERS);
    dns.searches.truncate(MAX_SEARCHES);
    while dns.searches.join(" ").len() > MAX_SEARCH_BYTES {
        dns.searches.pop();
    }
    let cut = dns.servers.len() + dns.searches.len() < before;
    // Given nothing, the runtime would copy the node's file, with its stub.
    if dns == DnsConfig::default() {
        dns.searches.push(".".to_owned());
    }
    (dns, cut)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::pod;

    #[test]
    fn a_pod_gets_servers_that_it_can_reach() {
        let public = PUBLIC_SERVERS.join(" ");
        for (usual, behind_stub, of_pod, of_host) in [
            ("192.0.2.1", "192.0.2.2", "192.0.2.1", "192.0.2.1"),
            ("127.0.0.53", "192.0.2.2", "192.0.2.2", "192.0.2.2"),
            ("::1 169.254.0.2", "", "169.254.0.2", "::1 169.254.0.2"),
            ("127.0.0.1 fe80::1%eth0 0.0.0.0", "", &public, "127.0.0.1 fe80::1%eth0 0.0.0.0"),
            ("", "", &public, &public),
        ] {
            let file = |servers: &str| parse(&format!(" {servers}").replace(' ', "\nnameserver "));
            let servers =
                |host_network| choose([usual, behind_stub].map(file), host_network).servers.join(" ");
            assert_eq!([false, true].map(servers), [of_pod, of_host], "{usual}");
        }
    }

    #[test]
    fn each_policy_gives_its_servers_searches_and_options() {
        let mut config = Config::new("n".to_owned(), Vec::new());
        config.set_flag("cluster-dns=10.43.0.10").unwrap();
        let node = parse(
            "# by hand\r\nnameserver 192.0.2.1 # first\r\nsearch old\nsearch lan. .\noptions ndots:1 rotate\n",
        );
        let dns = |spec: Value| {
            let (dns, cut) = of_pod(&config, &pod(spec), node.clone());
            format!(
                "{} | {} | {} | {cut}",
                dns.servers.join(" "),
                dns.searches.join(" "),
                dns.options.join(" ")
            )
        };
        let cluster =
            "10.43.0.10 | ns.svc.cluster.local svc.cluster.local cluster.local lan | ndots:5 | false";
        assert_eq!(dns(json!({})), cluster);
        assert_eq!(dns(json!({"hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"})), cluster);
        assert_eq!(dns(json!({"hostNetwork": true})), "192.0.2.1 | lan | ndots:1 rotate | false");
        let own = json!({"nameservers": ["::1", "::2", "::3"], "searches": ["lan"], "options": [{"name": "ndots", "value": "2"}]});
        assert_eq!(
            dns(json!({"dnsPolicy": "None", "dnsConfig": own})),
            "::1 ::2 ::3 | lan | ndots:2 | false"
        );
        assert_eq!(
            dns(json!({"dnsPolicy": "Default", "dnsConfig": own})),
            "192.0.2.1 ::1 ::2 | lan | rotate ndots:2 | true"
        );
    }
}
