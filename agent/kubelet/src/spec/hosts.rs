//! A pod's host name and its `/etc/hosts`. Upstream: `GeneratePodHostNameAndDomain` and `ensureHostsFile`.

use std::fmt::Write;

use skiff_kube::Object;
use skiff_kube::core::Pod;
use skiff_kube::pod::spec;

use super::SpecError;

/// The longest label, and the longest name that the kernel takes.
const MAX_LABEL: usize = 63;
const MAX_HOSTNAME: usize = 64;
const LOCAL: [(&str, &str); 6] = [
    ("127.0.0.1", "localhost"),
    ("::1", "localhost ip6-localhost ip6-loopback"),
    ("fe00::0", "ip6-localnet"),
    ("fe00::0", "ip6-mcastprefix"),
    ("fe00::1", "ip6-allnodes"),
    ("fe00::2", "ip6-allrouters"),
];

/// The short name, and the fully qualified one where the pod has a subdomain.
fn names(pod: &Pod, cluster_domain: &str) -> (String, Option<String>) {
    let given = |name: &Option<String>| name.clone().filter(|name| !name.is_empty());
    if let Some(name) = given(&spec(pod).hostname_override) {
        return (name, None);
    }
    let name = given(&spec(pod).hostname).unwrap_or_else(|| pod.name().to_owned());
    let name = name[..name.floor_char_boundary(MAX_LABEL)].trim_end_matches(['-', '.']).to_owned();
    let fqdn = given(&spec(pod).subdomain)
        .map(|subdomain| format!("{name}.{subdomain}.{}.svc.{cluster_domain}", pod.namespace()));
    (name, fqdn)
}

/// What `hostname` says in the pod.
pub(super) fn hostname(pod: &Pod, cluster_domain: &str) -> Result<String, SpecError> {
    match names(pod, cluster_domain) {
        (_, Some(fqdn)) if spec(pod).set_hostname_as_fqdn == Some(true) => {
            if fqdn.len() > MAX_HOSTNAME {
                Err(SpecError::Fqdn(fqdn))
            } else {
                Ok(fqdn)
            }
        }
        (name, _) => Ok(name),
    }
}

/// The file; `node` is the node's own, for a pod in its network.
pub(super) fn file(pod: &Pod, cluster_domain: &str, node: Option<&str>) -> String {
    let mut text = String::new();
    if let Some(node) = node {
        let _ = write!(text, "# Kubernetes-managed hosts file (host network).\n{node}");
    } else {
        text.push_str("# Kubernetes-managed hosts file.\n");
        let (name, fqdn) = names(pod, cluster_domain);
        let own = fqdn.map_or(name.clone(), |fqdn| format!("{fqdn}\t{name}"));
        let addresses = pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
        for (address, names) in
            LOCAL.into_iter().chain(addresses.map(|address| (address.ip.as_str(), own.as_str())))
        {
            let _ = writeln!(text, "{address}\t{names}");
        }
    }
    for (at, alias) in spec(pod).host_aliases.iter().flatten().enumerate() {
        let heading = if at == 0 { "\n# Entries added by HostAliases.\n" } else { "" };
        let _ = writeln!(
            text,
            "{heading}{}\t{}",
            alias.ip,
            alias.hostnames.as_deref().unwrap_or_default().join("\t")
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{object, pod};

    #[test]
    fn the_file_has_the_pods_names_and_then_its_aliases() {
        let spec = json!({"hostname": "h", "subdomain": "s", "hostAliases": [{"ip": "192.0.2.1", "hostnames": ["a", "b"]}]});
        let pod: Pod = object(
            json!({"metadata": {"namespace": "ns"}, "spec": spec, "status": {"podIPs": [{"ip": "10.42.0.5"}]}}),
        );
        let aliases = "\n# Entries added by HostAliases.\n192.0.2.1\ta\tb\n";
        assert!(
            file(&pod, "c.local", None).ends_with(&format!("\n10.42.0.5\th.s.ns.svc.c.local\th\n{aliases}"))
        );
        assert!(
            file(&pod, "c.local", Some("::1 node\n"))
                .ends_with(&format!("(host network).\n::1 node\n{aliases}"))
        );
    }

    #[test]
    fn a_long_name_is_cut_but_a_long_fqdn_refused() {
        let long = format!("{}-b", "a".repeat(62));
        assert_eq!(hostname(&pod(json!({"hostname": long})), "c").unwrap(), "a".repeat(62));
        let fqdn = pod(json!({"hostname": long, "subdomain": "s", "setHostnameAsFQDN": true}));
        assert!(matches!(hostname(&fqdn, "c"), Err(SpecError::Fqdn(_))));
    }
}
