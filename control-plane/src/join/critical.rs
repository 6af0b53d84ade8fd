//! The configuration that must match on all servers. K3s: `CriticalControlArgs`.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The setting that holds the hash of the agent token.
const AGENT_TOKEN: &str = "agent-token";
/// Served to agents with the others, but allowed to differ between servers.
const NOT_COMPARED: &str = "system-default-registry";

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
            .map(|(flag, ours, theirs)| Difference {
                flag: flag.clone(),
                ours: ours.clone(),
                theirs: theirs.clone(),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
