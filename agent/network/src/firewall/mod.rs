//! Masquerades what leaves or enters the cluster CIDR, and lets pod traffic pass a policy of DROP,
//! which Docker and ufw set. Flannel: `pkg/trafficmngr`.
//!
//! Our own tables and chains are replaced in one transaction, and only where they differ.

mod firewalld;
pub(crate) mod hint;
mod host;
mod host_ports;
mod iptables;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ipnet::IpNet;
use skiff_nftables::Nft;
use skiff_nftables::command::{CommandError, run};
use tokio::sync::watch;
use tracing::{info, warn};

use self::firewalld::Firewalld;
use self::host_ports::HostPorts;
use self::iptables::{Chain, Iptables};
use crate::cni::BRIDGE;
use crate::problem::{Problem, Reason};
use crate::{Config, blocking};

/// How often the ruleset's generation is read; a reload of the host's firewall flushes our rules.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a pass, since each change of a Service raises the generation too.
const PAUSE: Duration = Duration::from_secs(8);
/// The packet mark of what the service proxy masquerades.
const PROXY_MARK: &str = "0x4000";
const NFT_TABLE: &str = "skiff";

/// The tools that are installed.
#[derive(Debug)]
pub(crate) struct Tools {
    pub(crate) nft: Option<PathBuf>,
    pub(crate) iptables: Option<Iptables>,
    ip6tables: Option<Iptables>,
    firewalld: Option<Firewalld>,
}

impl Tools {
    /// Blocks.
    pub(crate) fn find() -> Tools {
        Tools {
            nft: Nft::find().map(Nft::into_path),
            firewalld: Firewalld::find(),
            iptables: Iptables::find("iptables"),
            ip6tables: Iptables::find("ip6tables"),
        }
    }

    fn iptables(&self, ipv4: bool) -> Option<&Iptables> {
        if ipv4 { self.iptables.as_ref() } else { self.ip6tables.as_ref() }
    }

    /// Removes what an earlier run masqueraded with; mostly there is nothing.
    async fn remove_masquerade(&self, ipv4: bool) {
        if let Some(nft) = &self.nft {
            let script = skiff_nftables::delete_table(if ipv4 { "ip" } else { "ip6" }, NFT_TABLE);
            let _ = run(nft, &["-f", "-"], &script).await;
        }
        if let Some(iptables) = self.iptables(ipv4) {
            Chain::postrouting(Vec::new()).remove(iptables).await;
        }
    }
}

/// The cluster's CIDRs of one IP family.
struct Family {
    ipv4: bool,
    nft_name: &'static str,
    multicast: &'static str,
    cidrs: Vec<IpNet>,
    pod_cidr: IpNet,
    /// Where the node's pods are; not known of a user's CNI configuration.
    bridge: Option<&'static str>,
    local_dns: Vec<IpAddr>,
}

impl Family {
    /// `None` where the node has no pods of the family.
    fn of(config: &Config, ipv4: bool) -> Option<Family> {
        let is_ours = |cidr: &&IpNet| cidr.addr().is_ipv4() == ipv4;
        let pod_cidr = config.pod_cidrs.iter().find(is_ours)?.trunc();
        let bridge = config.cni_conf.is_none().then_some(BRIDGE);
        let cidrs = config.pod_cidrs.iter().chain(&config.cluster_cidrs).filter(is_ours).copied().collect();
        let (nft_name, multicast) = if ipv4 { ("ip", "224.0.0.0/4") } else { ("ip6", "ff00::/8") };
        let local_dns = config.local_dns.iter().filter(|ip| ip.is_ipv4() == ipv4).copied().collect();
        Some(Family {
            ipv4,
            pod_cidr,
            bridge,
            local_dns,
            nft_name,
            multicast,
            cidrs: IpNet::aggregate(&cidrs),
        })
    }

    /// The destinations that see every client's own address.
    fn exempt(&self) -> [String; 2] {
        [self.pod_cidr.to_string(), self.multicast.to_owned()]
    }

    /// The sources and destinations of traffic between pods.
    fn internal(&self) -> impl Iterator<Item = (&IpNet, &IpNet)> {
        self.cidrs.iter().flat_map(|from| self.cidrs.iter().map(move |to| (from, to)))
    }

    /// What an outsider sends to another node's pod is masqueraded too, or the answer would take another way.
    fn nft_masquerade(&self) -> String {
        let ip = self.nft_name;
        // The proxy clears its mark, which an encapsulated packet would inherit.
        let mut rules = vec![format!("meta mark & {PROXY_MARK} != 0 return")];
        rules.extend(self.exempt().map(|cidr| format!("{ip} daddr {cidr} return")));
        rules.extend(self.internal().map(|(from, to)| format!("{ip} saddr {from} {ip} daddr {to} return")));
        for cidr in &self.cidrs {
            rules.extend(["saddr", "daddr"].map(|end| format!("{ip} {end} {cidr} masquerade fully-random")));
        }
        format!(
            "{}table {ip} {NFT_TABLE} {{\nchain postrouting {{\n\
             type nat hook postrouting priority 100; policy accept;\n{}\n}}\n}}\n",
            skiff_nftables::delete_table(ip, NFT_TABLE),
            rules.join("\n"),
        )
    }

    fn iptables_masquerade(&self) -> Chain {
        let mut rules = vec![format!("-m mark --mark {PROXY_MARK}/{PROXY_MARK} -j RETURN")];
        rules.extend(self.exempt().map(|cidr| format!("-d {cidr} -j RETURN")));
        rules.extend(self.internal().map(|(from, to)| format!("-s {from} -d {to} -j RETURN")));
        for cidr in &self.cidrs {
            rules.extend(["-s", "-d"].map(|end| format!("{end} {cidr} -j MASQUERADE --random-fully")));
        }
        Chain::postrouting(rules)
    }

    fn iptables_forward(&self) -> Chain {
        let accept = |cidr| [format!("-s {cidr} -j ACCEPT"), format!("-d {cidr} -j ACCEPT")];
        // As KUBE-FORWARD, for an endpoint that is no pod.
        let services = [
            format!("-m mark --mark {PROXY_MARK}/{PROXY_MARK} -j ACCEPT"),
            "-m conntrack --ctstate DNAT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT".to_owned(),
        ];
        Chain::filter("FORWARD", self.cidrs.iter().flat_map(accept).chain(services).collect())
    }

    /// Accepts the node's own pods, as kube-router does in K3s.
    fn iptables_own_pods(&self, address: &str, interface: &str) -> String {
        let interface = self.bridge.map(|name| format!(" {interface} {name}")).unwrap_or_default();
        format!("{address} {}{interface} -j ACCEPT", self.pod_cidr)
    }

    fn iptables_output(&self) -> Chain {
        Chain::filter("OUTPUT", vec![self.iptables_own_pods("-d", "-o")])
    }

    /// The source, destination and protocol of DNS queries that the node answers.
    fn dns_queries(&self) -> impl Iterator<Item = (IpNet, IpAddr, &'static str)> {
        let pairs = self.cidrs.iter().flat_map(|cidr| self.local_dns.iter().map(move |dns| (*cidr, *dns)));
        pairs.flat_map(|(cidr, dns)| [(cidr, dns, "udp"), (cidr, dns, "tcp")])
    }

    fn iptables_input(&self) -> Chain {
        let accept = |(cidr, dns, protocol)| {
            format!("-s {cidr} -d {} -p {protocol} -m {protocol} --dport 53 -j ACCEPT", IpNet::from(dns))
        };
        Chain::filter(
            "INPUT",
            self.dns_queries().map(accept).chain([self.iptables_own_pods("-s", "-i")]).collect(),
        )
    }

    /// Whether it had to write the table.
    async fn ensure_nft_masquerade(&self, nft: &Path) -> Result<bool, CommandError> {
        let rules = |text: &str| -> Vec<String> {
            let lines = text.lines().map(str::trim).filter(|line| line.starts_with(self.nft_name));
            lines.map(str::to_owned).collect()
        };
        let script = self.nft_masquerade();
        let listed = run(nft, &["list", "chain", self.nft_name, NFT_TABLE, "postrouting"], "").await;
        if listed.is_ok_and(|listed| rules(&listed) == rules(&script)) {
            return Ok(false);
        }
        run(nft, &["-f", "-"], &script).await.map(|_| true)
    }
}

/// The rules that should be in force.
pub(crate) struct Firewall {
    tools: Tools,
    families: Vec<Family>,
    ipv6_masquerade: bool,
    host_ports: HostPorts,
    /// What the last pass found; `None` before the first.
    problems: Option<Vec<Problem>>,
}

impl Firewall {
    pub(crate) async fn new(config: &Config, tools: Tools) -> Firewall {
        let families: Vec<_> =
            [true, false].into_iter().filter_map(|ipv4| Family::of(config, ipv4)).collect();
        if !config.ipv6_masquerade && families.iter().any(|family| !family.ipv4) {
            tools.remove_masquerade(false).await;
        }
        Firewall {
            tools,
            families,
            host_ports: HostPorts::new(config),
            ipv6_masquerade: config.ipv6_masquerade,
            problems: None,
        }
    }

    /// Applies what is missing, and answers what the tools do not allow.
    pub(crate) async fn reconcile(&mut self) -> Vec<Problem> {
        let (mut problems, mut changed) = (Vec::new(), false);
        for family in &self.families {
            if family.ipv4 || self.ipv6_masquerade {
                match self.masquerade(family).await {
                    Ok(written) => changed |= written,
                    Err(problem) => problems.push(problem),
                }
            }
            // An accept in a table of our own would not override the policy of iptables' chain.
            let ipv4 = family.ipv4;
            let default = self.tools.iptables(ipv4).cloned();
            for iptables in blocking(move || Iptables::in_use(ipv4, default)).await {
                for chain in [family.iptables_forward(), family.iptables_input(), family.iptables_output()] {
                    // Docker may set the policy of FORWARD at any time, so that chain is always kept.
                    let is_needed = chain.is_needed(&iptables).await;
                    if !is_needed && chain.parent != "FORWARD" {
                        continue;
                    }
                    match chain.ensure(&iptables).await {
                        Ok(written) => changed |= written,
                        Err(error) if !is_needed => tracing::debug!(%error, "cannot use iptables"),
                        Err(error) => {
                            let message = format!(
                                "The chain {} of {iptables} drops pod traffic, and no rule can be added: {error}",
                                chain.parent
                            );
                            problems.push(Problem::new(Reason::HostFirewallDrops, message));
                        }
                    }
                }
            }
        }
        if let Some(nft) = &self.tools.nft {
            problems.extend(host::accept(nft, self.tools.firewalld.as_ref(), &self.families).await);
        }
        problems.extend(self.host_ports.reconcile(&self.tools).await);
        let before = self.problems.replace(problems.clone());
        if changed && before.is_some() {
            info!("restored firewall rules of the pod network");
        }
        for problem in problems.iter().filter(|problem| !before.iter().flatten().any(|old| old == *problem)) {
            warn!("{}", problem.message);
        }
        problems
    }

    /// Masquerades with nft, or with iptables where that is missing or fails.
    async fn masquerade(&self, family: &Family) -> Result<bool, Problem> {
        let mut causes = Vec::new();
        if let Some(nft) = &self.tools.nft {
            match family.ensure_nft_masquerade(nft).await {
                Ok(written) => return Ok(written),
                Err(error) => causes.push(error.to_string()),
            }
        }
        if let Some(iptables) = self.tools.iptables(family.ipv4) {
            match family.iptables_masquerade().ensure(iptables).await {
                Ok(written) => return Ok(written),
                Err(error) => causes.push(error.to_string()),
            }
        }
        let cause = if causes.is_empty() { "install nftables".to_owned() } else { causes.join("; ") };
        let message =
            format!("No masquerade for {:?}, so pods cannot reach beyond the cluster: {cause}", family.cidrs);
        Err(Problem::new(Reason::MasqueradeFailed, message))
    }

    /// Restores rules that have disappeared, until dropped.
    pub(crate) async fn resync(mut self, report: watch::Sender<Vec<Problem>>) {
        let mut settled = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let generation = blocking(generation).await;
            if generation.is_some() && generation == settled {
                continue;
            }
            // A firewall may have been installed since.
            self.tools = blocking(Tools::find).await;
            let problems = self.reconcile().await;
            settled = generation.filter(|_| problems.is_empty());
            report.send_if_modified(|old| std::mem::replace(old, problems.clone()) != problems);
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// What changes with the host's rules; `None` with iptables-legacy, which keeps no count. Blocks.
fn generation() -> Option<u32> {
    let has_legacy = [true, false].into_iter().any(|ipv4| !iptables::legacy_tables(ipv4).is_empty());
    if has_legacy { None } else { skiff_nftables::netlink::generation() }
}

/// Removes every rule of an earlier run.
pub(crate) async fn remove() {
    let tools = blocking(Tools::find).await;
    for ipv4 in [true, false] {
        tools.remove_masquerade(ipv4).await;
        let default = tools.iptables(ipv4).cloned();
        for iptables in blocking(move || Iptables::in_use(ipv4, default)).await {
            for parent in ["FORWARD", "INPUT", "OUTPUT"] {
                Chain::filter(parent, Vec::new()).remove(&iptables).await;
            }
        }
    }
    if let Some(nft) = &tools.nft {
        host::accept(nft, None, &[]).await;
    }
    if let Some(firewalld) = &tools.firewalld {
        firewalld.withdraw().await;
    }
}
