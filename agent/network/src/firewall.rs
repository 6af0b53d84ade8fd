//! Masquerades what leaves the cluster CIDR, and lets pod traffic pass a FORWARD policy of DROP,
//! which Docker and ufw set. Flannel: `pkg/trafficmngr`.
//!
//! Every table and chain is our own and is replaced in one transaction.

use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use tracing::{info, warn};

use crate::Config;
use crate::command::{self, CommandError, run};

/// How often the rules are looked for; a reload of the host's firewall flushes them.
const RESYNC: Duration = Duration::from_secs(60);
const NFT_TABLE: &str = "skiff";

/// iptables or ip6tables, with its `-restore`.
#[derive(Clone, Debug)]
pub(crate) struct Iptables {
    program: PathBuf,
    restore: PathBuf,
}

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
        let iptables = |name: &str| {
            Some(Iptables {
                program: command::find(name)?,
                restore: command::find(&format!("{name}-restore"))?,
            })
        };
        Tools { nft: command::find("nft"), iptables: iptables("iptables"), ip6tables: iptables("ip6tables") }
    }
}

/// The cluster's CIDRs of one IP family.
struct Family {
    nft_name: &'static str,
    multicast: &'static str,
    cidrs: Vec<IpNet>,
}

impl Family {
    /// `None` where the node has no pods of the family.
    fn of(config: &Config, ipv4: bool) -> Option<Family> {
        let is_ours = |cidr: &&IpNet| cidr.addr().is_ipv4() == ipv4;
        config.pod_cidrs.iter().find(is_ours)?;
        let cidrs = config.pod_cidrs.iter().chain(&config.cluster_cidrs).filter(is_ours).copied().collect();
        let (nft_name, multicast) = if ipv4 { ("ip", "224.0.0.0/4") } else { ("ip6", "ff00::/8") };
        Some(Family { nft_name, multicast, cidrs: IpNet::aggregate(&cidrs) })
    }

    /// The destinations that see a pod's own address.
    fn exempt(&self) -> impl Iterator<Item = String> {
        self.cidrs.iter().map(IpNet::to_string).chain([self.multicast.to_owned()])
    }

    fn nft_removal(&self) -> String {
        format!("add table {ip} {NFT_TABLE}\ndelete table {ip} {NFT_TABLE}\n", ip = self.nft_name)
    }

    fn nft_masquerade(&self) -> String {
        let ip = self.nft_name;
        let exempt = self.exempt().map(|cidr| format!("    {ip} daddr {cidr} return\n"));
        let masquerade =
            self.cidrs.iter().map(|cidr| format!("    {ip} saddr {cidr} masquerade fully-random\n"));
        format!(
            "{}table {ip} {NFT_TABLE} {{\n  chain postrouting {{\n    \
             type nat hook postrouting priority 100; policy accept;\n{}  }}\n}}\n",
            self.nft_removal(),
            exempt.chain(masquerade).collect::<String>(),
        )
    }

    fn iptables_masquerade(&self) -> Chain {
        let exempt = self.exempt().map(|cidr| format!("-d {cidr} -j RETURN"));
        let masquerade = self.cidrs.iter().map(|cidr| format!("-s {cidr} -j MASQUERADE --random-fully"));
        Chain { table: "nat", parent: "POSTROUTING", rules: exempt.chain(masquerade).collect() }
    }

    fn iptables_forward(&self) -> Chain {
        let accept = |cidr| [format!("-s {cidr} -j ACCEPT"), format!("-d {cidr} -j ACCEPT")];
        Chain { table: "filter", parent: "FORWARD", rules: self.cidrs.iter().flat_map(accept).collect() }
    }
}

/// The iptables chain SKIFF-`parent`, to which `parent` jumps last.
struct Chain {
    table: &'static str,
    parent: &'static str,
    rules: Vec<String>,
}

impl Chain {
    fn name(&self) -> String {
        format!("SKIFF-{}", self.parent)
    }

    /// Declaring a chain flushes it, also under `--noflush`.
    fn restore_input(&self) -> String {
        let name = self.name();
        let rules: String = self.rules.iter().map(|rule| format!("-A {name} {rule}\n")).collect();
        format!("*{}\n:{name} - [0:0]\n{rules}COMMIT\n", self.table)
    }

    async fn jump(&self, iptables: &Iptables, verb: &str) -> Result<(), CommandError> {
        run(&iptables.program, &["-w", "-t", self.table, verb, self.parent, "-j", &self.name()], "")
            .await
            .map(drop)
    }
}

/// Rules that are applied as one.
enum Rules {
    Nft { nft: PathBuf, family: &'static str, script: String },
    Iptables(Iptables, Chain),
}

impl Rules {
    async fn apply(&self) -> Result<(), CommandError> {
        match self {
            Rules::Nft { nft, script, .. } => run(nft, &["-f", "-"], script).await.map(drop),
            Rules::Iptables(iptables, chain) => {
                run(&iptables.restore, &["-w", "--noflush"], &chain.restore_input()).await?;
                if self.is_present().await { Ok(()) } else { chain.jump(iptables, "-A").await }
            }
        }
    }

    async fn is_present(&self) -> bool {
        match self {
            Rules::Nft { nft, family, .. } => {
                run(nft, &["list", "chain", family, NFT_TABLE, "postrouting"], "")
                    .await
                    .is_ok_and(|listed| listed.contains("masquerade"))
            }
            Rules::Iptables(iptables, chain) => chain.jump(iptables, "-C").await.is_ok(),
        }
    }
}

/// The rules that are in force.
pub(crate) struct Firewall(Vec<Rules>);

impl Firewall {
    /// Applies what the tools allow, and warns of the rest.
    pub(crate) async fn apply(config: &Config, tools: Tools) -> Firewall {
        let mut applied = Vec::new();
        for (ipv4, iptables) in [(true, tools.iptables), (false, tools.ip6tables)] {
            let Some(family) = Family::of(config, ipv4) else { continue };
            if ipv4 || config.ipv6_masquerade {
                applied.extend(masquerade(&family, tools.nft.clone(), iptables.clone()).await);
            } else {
                // An earlier run may have masqueraded; mostly there is nothing to remove.
                if let Some(nft) = &tools.nft {
                    let _ = run(nft, &["-f", "-"], &family.nft_removal()).await;
                }
                if let Some(iptables) = &iptables {
                    let _ = family.iptables_masquerade().jump(iptables, "-D").await;
                }
            }
            // An accept in a table of our own would not override the policy of iptables' chain.
            if let Some(rules) = iptables.map(|iptables| Rules::Iptables(iptables, family.iptables_forward()))
            {
                match rules.apply().await {
                    Ok(()) => applied.push(rules),
                    Err(error) => warn!(%error, "cannot accept pod traffic in the FORWARD chain"),
                }
            }
        }
        Firewall(applied)
    }

    /// Restores rules that have disappeared, until dropped.
    pub(crate) async fn resync(self) {
        while !self.0.is_empty() {
            tokio::time::sleep(RESYNC).await;
            for rules in &self.0 {
                if !rules.is_present().await {
                    match rules.apply().await {
                        Ok(()) => info!("restored firewall rules of the pod network that were flushed"),
                        Err(error) => warn!(%error, "cannot restore the firewall rules of the pod network"),
                    }
                }
            }
        }
    }
}

/// Masquerades with nft, or with iptables where that is missing or fails.
async fn masquerade(family: &Family, nft: Option<PathBuf>, iptables: Option<Iptables>) -> Option<Rules> {
    let nft = nft.map(|nft| Rules::Nft { nft, family: family.nft_name, script: family.nft_masquerade() });
    let iptables = iptables.map(|iptables| Rules::Iptables(iptables, family.iptables_masquerade()));
    let mut causes = Vec::new();
    for rules in [nft, iptables].into_iter().flatten() {
        match rules.apply().await {
            Ok(()) => return Some(rules),
            Err(error) => causes.push(error.to_string()),
        }
    }
    let cause = if causes.is_empty() { "install nftables or iptables".to_owned() } else { causes.join("; ") };
    warn!(cidrs = ?family.cidrs, "no masquerade, so pods cannot reach beyond this node: {cause}");
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> Config {
        let mut config = Config::new("/conf".into(), "/bin".into(), vec!["10.42.3.0/24".parse().unwrap()]);
        config.cluster_cidrs = vec!["10.42.0.0/16".parse().unwrap(), "fd42::/56".parse().unwrap()];
        config
    }

    #[test]
    fn only_what_leaves_the_cluster_is_masqueraded() {
        let family = Family::of(&config(), true).unwrap();
        let script = family.nft_masquerade();
        let rules: Vec<&str> = script.lines().map(str::trim).filter(|line| line.starts_with("ip ")).collect();
        let expected = [
            "ip daddr 10.42.0.0/16 return",
            "ip daddr 224.0.0.0/4 return",
            "ip saddr 10.42.0.0/16 masquerade fully-random",
        ];
        assert_eq!(rules, expected);
        assert!(script.starts_with("add table ip skiff\ndelete table ip skiff\n"), "{script}");
        assert_eq!(
            family.iptables_masquerade().restore_input(),
            "*nat\n:SKIFF-POSTROUTING - [0:0]\n-A SKIFF-POSTROUTING -d 10.42.0.0/16 -j RETURN\n\
             -A SKIFF-POSTROUTING -d 224.0.0.0/4 -j RETURN\n\
             -A SKIFF-POSTROUTING -s 10.42.0.0/16 -j MASQUERADE --random-fully\nCOMMIT\n"
        );
    }

    #[test]
    fn a_family_without_pods_gets_no_rules() {
        assert!(Family::of(&config(), false).is_none());
    }
}
