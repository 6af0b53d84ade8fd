//! Masquerades what leaves the cluster CIDR, and lets pod traffic pass a policy of DROP,
//! which Docker and ufw set. Flannel: `pkg/trafficmngr`.
//!
//! Our own tables and chains are replaced in one transaction, and only where they differ.

mod host;
mod iptables;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ipnet::IpNet;
use skiff_nftables::command::{self, CommandError, run};
use tokio::sync::watch;
use tracing::{info, warn};

use self::iptables::{Chain, Iptables};
use crate::problem::{Problem, Reason};
use crate::{Config, blocking};

/// How often the rules are looked for; a reload of the host's firewall flushes them.
const RESYNC: Duration = Duration::from_secs(10);
const NFT_TABLE: &str = "skiff";

/// The tools that are installed.
#[derive(Debug)]
pub(crate) struct Tools {
    pub(crate) nft: Option<PathBuf>,
    pub(crate) iptables: Option<Iptables>,
    ip6tables: Option<Iptables>,
}

impl Tools {
    /// Blocks.
    pub(crate) fn find() -> Tools {
        Tools {
            nft: command::find("nft"),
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
    local_dns: Vec<IpAddr>,
}

impl Family {
    /// `None` where the node has no pods of the family.
    fn of(config: &Config, ipv4: bool) -> Option<Family> {
        let is_ours = |cidr: &&IpNet| cidr.addr().is_ipv4() == ipv4;
        config.pod_cidrs.iter().find(is_ours)?;
        let cidrs = config.pod_cidrs.iter().chain(&config.cluster_cidrs).filter(is_ours).copied().collect();
        let (nft_name, multicast) = if ipv4 { ("ip", "224.0.0.0/4") } else { ("ip6", "ff00::/8") };
        let local_dns = config.local_dns.iter().filter(|ip| ip.is_ipv4() == ipv4).copied().collect();
        Some(Family { ipv4, local_dns, nft_name, multicast, cidrs: IpNet::aggregate(&cidrs) })
    }

    /// The destinations that see a pod's own address.
    fn exempt(&self) -> impl Iterator<Item = String> {
        self.cidrs.iter().map(IpNet::to_string).chain([self.multicast.to_owned()])
    }

    fn nft_masquerade(&self) -> String {
        let ip = self.nft_name;
        let exempt = self.exempt().map(|cidr| format!("    {ip} daddr {cidr} return\n"));
        let masquerade =
            self.cidrs.iter().map(|cidr| format!("    {ip} saddr {cidr} masquerade fully-random\n"));
        format!(
            "{}table {ip} {NFT_TABLE} {{\n  chain postrouting {{\n    \
             type nat hook postrouting priority 100; policy accept;\n{}  }}\n}}\n",
            skiff_nftables::delete_table(ip, NFT_TABLE),
            exempt.chain(masquerade).collect::<String>(),
        )
    }

    fn iptables_masquerade(&self) -> Chain {
        let exempt = self.exempt().map(|cidr| format!("-d {cidr} -j RETURN"));
        let masquerade = self.cidrs.iter().map(|cidr| format!("-s {cidr} -j MASQUERADE --random-fully"));
        Chain::postrouting(exempt.chain(masquerade).collect())
    }

    fn iptables_forward(&self) -> Chain {
        let accept = |cidr| [format!("-s {cidr} -j ACCEPT"), format!("-d {cidr} -j ACCEPT")];
        Chain::filter("FORWARD", self.cidrs.iter().flat_map(accept).collect())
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
        Chain::filter("INPUT", self.dns_queries().map(accept).collect())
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
        Firewall { tools, families, ipv6_masquerade: config.ipv6_masquerade, problems: None }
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
                for chain in [family.iptables_forward(), family.iptables_input()] {
                    // Docker may set the policy of FORWARD at any time, so that chain is always kept.
                    let is_needed = chain.is_needed(&iptables).await;
                    if !is_needed && chain.parent == "INPUT" {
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
            problems.extend(host::accept(nft, &self.families).await);
        }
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
            tokio::time::sleep(RESYNC).await;
            let generation = blocking(generation).await;
            if generation.is_some() && generation == settled {
                continue;
            }
            let problems = self.reconcile().await;
            settled = generation.filter(|_| problems.is_empty());
            report.send_if_modified(|old| std::mem::replace(old, problems.clone()) != problems);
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
            for parent in ["FORWARD", "INPUT"] {
                Chain::filter(parent, Vec::new()).remove(&iptables).await;
            }
        }
    }
    if let Some(nft) = &tools.nft {
        host::accept(nft, &[]).await;
    }
}
