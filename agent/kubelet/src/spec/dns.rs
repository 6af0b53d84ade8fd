//! A pod's resolver configuration. Upstream: `pkg/kubelet/network/dns`.

use std::collections::HashSet;
use std::fs;
use std::net::IpAddr;

use skiff_cri::pb::DnsConfig;
use skiff_kube::Object;
use skiff_kube::core::Pod;
use skiff_kube::pod::spec;

use super::{SpecError, is_host_network};
use crate::Config;

/// The second has the servers behind systemd-resolved's stub.
const RESOLV_CONFS: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];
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
    let mut candidates = RESOLV_CONFS.map(|path| parse(&fs::read_to_string(path).unwrap_or_default()));
    for candidate in &mut candidates {
        // Loopback is the pod's own.
        candidate
            .servers
            .retain(|server| host_network || !server.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()));
    }
    let [usual, behind_stub] = candidates;
    Ok(if usual.servers.is_empty() && !behind_stub.servers.is_empty() { behind_stub } else { usual })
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
            Some("options") => words.for_each(|option| set_option(&mut dns.options, option.to_owned())),
            _ => {}
        }
    }
    dns
}

fn set_option(options: &mut Vec<String>, option: String) {
    options.retain(|known| known.split(':').next() != option.split(':').next());
    options.push(option);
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
            set_option(&mut dns.options, value.map_or(name.clone(), |value| format!("{name}:{value}")));
        }
    }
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
