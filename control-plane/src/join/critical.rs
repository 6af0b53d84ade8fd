//! The configuration that must match on all servers. K3s: `CriticalControlArgs`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ipnet::{IpAdd, IpNet};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The setting that holds the hash of the agent token.
const AGENT_TOKEN: &str = "agent-token";
/// Served to agents with the others, but allowed to differ between servers.
const NOT_COMPARED: &str = "system-default-registry";
/// The default of `--cluster-dns` in earlier releases, whatever the Service CIDR.
const FORMER_CLUSTER_DNS: &str = "10.43.0.10";

/// The values, by flag name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Settings(BTreeMap<String, String>);

/// A setting that differs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// Its flag.
    pub flag: String,
    /// This server's value.
    pub ours: String,
    /// The cluster's value.
    pub theirs: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.flag == AGENT_TOKEN {
            return write!(f, "--{AGENT_TOKEN} does not match the cluster's");
        }
        write!(f, "--{} is {:?} here and {:?} in the cluster", self.flag, self.ours, self.theirs)
    }
}

impl Settings {
    /// Sets a value.
    pub fn set(&mut self, flag: &str, value: &str) {
        self.0.insert(flag.to_owned(), value.to_owned());
    }

    /// Gets a value.
    pub(crate) fn get(&self, flag: &str) -> Option<&str> {
        self.0.get(flag).map(String::as_str)
    }

    /// Sets a list whose order is irrelevant.
    pub fn set_list(&mut self, flag: &str, values: &[String]) {
        let mut sorted = values.to_vec();
        sorted.sort();
        sorted.dedup();
        self.set(flag, &sorted.join(","));
    }

    /// Sets the hash of the agent token.
    pub fn set_agent_token(&mut self, token: Option<&str>) {
        match token {
            Some(token) => {
                let digest = Sha256::digest(format!("skiff agent token {token}"));
                self.set(AGENT_TOKEN, &digest.iter().map(|byte| format!("{byte:02x}")).collect::<String>());
            }
            None => {
                self.0.remove(AGENT_TOKEN);
            }
        }
    }

    /// The settings that differ from the cluster's. A server without an agent token adopts the cluster's; a
    /// setting that only one version knows is not compared.
    #[must_use]
    pub fn differences(&self, cluster: &Settings) -> Vec<Difference> {
        let both = self.0.iter().filter_map(|(flag, ours)| Some((flag, ours, cluster.0.get(flag)?)));
        both.filter(|(flag, ours, theirs)| ours != theirs && *flag != NOT_COMPARED)
            .filter(|(flag, ours, _)| *flag != "cluster-dns" || !cluster.accepts_cluster_dns(ours))
            .map(|(flag, ours, theirs)| Difference {
                flag: flag.clone(),
                ours: ours.clone(),
                theirs: theirs.clone(),
            })
            .collect()
    }

    /// Whether a server with this `--cluster-dns` may join: it has the cluster's addresses in any order, or the
    /// cluster has the former default although its Service CIDRs call for another.
    fn accepts_cluster_dns(&self, given: &str) -> bool {
        let list = |flag| self.get(flag).unwrap_or_default().split(',');
        if list("cluster-dns").collect::<BTreeSet<_>>() == given.split(',').collect() {
            return true;
        }
        let default = |cidr: &str| match cidr.parse().ok()? {
            IpNet::V4(cidr) => Some(cidr.network().saturating_add(10).to_string()),
            IpNet::V6(cidr) => Some(cidr.network().saturating_add(10).to_string()),
        };
        let defaults: BTreeSet<String> = list("service-cidr").filter_map(default).collect();
        self.get("cluster-dns") == Some(FORMER_CLUSTER_DNS)
            && defaults == given.split(',').map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_derived_cluster_dns_matches_the_former_default() {
        let with = |dns: &str| {
            let mut settings = Settings::default();
            settings.set("service-cidr", "10.96.0.0/12,fd00:43::/112");
            settings.set("cluster-dns", dns);
            settings
        };
        let derived = "10.96.0.10,fd00:43::a";
        assert!(with(derived).differences(&with("10.43.0.10")).is_empty());
        assert!(with(derived).differences(&with("fd00:43::a,10.96.0.10")).is_empty());
        assert_eq!(with("10.96.0.11").differences(&with("10.43.0.10")).len(), 1);
        assert_eq!(with(derived).differences(&with("10.96.0.11")).len(), 1);
    }

    #[test]
    fn differences_are_named_and_secrets_are_not_shown() {
        let mut ours = Settings::default();
        ours.set("cluster-domain", "a.local");
        ours.set_list("disable", &["b".into(), "a".into(), "a".into()]);
        let mut theirs = ours.clone();
        theirs.set("of-a-later-version", "x");
        ours.set(NOT_COMPARED, "a.example");
        theirs.set(NOT_COMPARED, "b.example");
        theirs.set_list("disable", &["a".into(), "b".into()]);
        assert!(ours.differences(&theirs).is_empty());
        theirs.set("cluster-domain", "b.local");
        theirs.set_agent_token(Some("hush"));
        assert_eq!(ours.differences(&theirs).len(), 1, "no agents' token was given here");
        ours.set_agent_token(Some("other"));
        let shown: Vec<String> = ours.differences(&theirs).iter().map(ToString::to_string).collect();
        assert_eq!(shown[0], "--agent-token does not match the cluster's");
        assert_eq!(shown[1], "--cluster-domain is \"a.local\" here and \"b.local\" in the cluster");
        ours.set_agent_token(Some("hush"));
        assert_eq!(ours.differences(&theirs).len(), 1);
    }
}
