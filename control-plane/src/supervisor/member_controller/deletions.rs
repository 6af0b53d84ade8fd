//! Distinguishes the retirement of a running server from `kubectl delete node --all`, which reaches the API as one
//! deletion after another. K3s removes every member.
//!
//! A running server is removed only once no Node has been deleted for a while. If the deletions cover the cluster by
//! then, all servers stay. A loop waits for each Node, so the Node goes first where that is safe. All controllers
//! decide on one record, by compare-and-swap.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skiff_store::Error;

use crate::records::Records;

pub(super) const PREFIX: &str = "/skiff/node-deletions/";
const KEY: &str = "/skiff/node-deletions/servers";
const VERSION: u32 = 1;
/// The time without deletions before a running server is removed.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(15);
/// The same for a drained one.
const DRAINED_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// The time without deletions until which the remaining servers count as part of a mass deletion.
const MASS_DELETION_PERIOD: Duration = Duration::from_secs(60);

/// A server and its Node, as they are now.
pub(super) struct Observed {
    /// Of its record, which every start writes.
    pub(super) revision: i64,
    pub(super) is_voter: bool,
    pub(super) is_running: bool,
    pub(super) node: Option<ObservedNode>,
}

pub(super) struct ObservedNode {
    pub(super) uid: String,
    pub(super) is_deleted: bool,
    pub(super) is_cordoned: bool,
}

impl Observed {
    fn deleted_node(&self) -> Option<&ObservedNode> {
        self.node.as_ref().filter(|node| node.is_deleted)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verdict {
    Wait,
    Remove,
    Keep,
}

/// The deletion of a running server's Node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Deletion {
    pub(super) uid: String,
    /// Of the server's record.
    revision: i64,
    is_drained: bool,
    /// Whether the Node stays until the member is removed.
    pub(super) holds_node: bool,
    pub(super) verdict: Verdict,
}

/// The stored record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Deletions {
    version: u32,
    /// By node name.
    pub(super) servers: BTreeMap<String, Deletion>,
    #[serde(skip)]
    pub(super) revision: i64,
}

impl Default for Deletions {
    fn default() -> Deletions {
        Deletions { version: VERSION, servers: BTreeMap::new(), revision: 0 }
    }
}

impl Deletions {
    pub(super) async fn read(records: &Records) -> Result<Deletions, Error> {
        let Some(record) = records.get(KEY).await? else { return Ok(Deletions::default()) };
        match serde_json::from_slice::<Deletions>(&record.value) {
            Ok(stored) if stored.version == VERSION => Ok(Deletions { revision: record.revision, ..stored }),
            _ => Err(Error::Other(format!("the record {KEY} is corrupt or has an unsupported version"))),
        }
    }

    /// Returns false if another server has written since it was read.
    pub(super) async fn write(&mut self, records: &Records) -> Result<bool, Error> {
        let value = serde_json::to_vec(self).map_err(|error| Error::Other(error.to_string()))?;
        let Some(written) = records.put_at(KEY, self.revision, value.into()).await? else { return Ok(false) };
        self.revision = written.revision;
        Ok(true)
    }

    /// Whether this server may still be removed.
    pub(super) fn is_pending(&self, name: &str) -> bool {
        self.servers.get(name).is_some_and(|deletion| deletion.verdict != Verdict::Keep)
    }

    /// Records new deletions, and decides those that are due. `quiet` is the time since the last deletion of any Node.
    pub(super) fn update(&mut self, servers: &BTreeMap<String, Observed>, quiet: Duration) {
        self.servers.retain(|name, deletion| {
            servers.get(name).is_some_and(|server| match deletion.verdict {
                Verdict::Keep => quiet < MASS_DELETION_PERIOD,
                _ if deletion.holds_node => {
                    server.deleted_node().is_some_and(|node| node.uid == deletion.uid)
                }
                _ => server.revision <= deletion.revision,
            })
        });
        let quiet = if self.add_new(servers) { Duration::ZERO } else { quiet };
        let is_mass_deletion = self.is_mass_deletion(servers);
        for (name, deletion) in self.servers.iter_mut().filter(|(_, known)| known.verdict == Verdict::Wait) {
            let grace = if deletion.is_drained { DRAINED_GRACE_PERIOD } else { GRACE_PERIOD };
            if is_mass_deletion {
                deletion.verdict = Verdict::Keep;
            } else if quiet >= grace || servers.get(name).is_some_and(|server| !server.is_running) {
                deletion.verdict = Verdict::Remove;
            }
        }
    }

    /// Returns whether there was a new deletion.
    fn add_new(&mut self, servers: &BTreeMap<String, Observed>) -> bool {
        let running = || servers.iter().filter(|(_, server)| server.is_running);
        let deleted = || running().filter_map(|(name, server)| Some((name, server, server.deleted_node()?)));
        // The deletion of a Node that has registered again is another command.
        if deleted().any(|(name, _, node)| self.servers.get(name).is_some_and(|known| known.uid != node.uid))
        {
            self.servers.retain(|_, deletion| deletion.verdict != Verdict::Keep);
        }
        // Where all servers are cordoned, that singles out none.
        let has_schedulable = servers.values().flat_map(|server| &server.node).any(|node| !node.is_cordoned);
        let mut has_new = false;
        for (name, server, node) in deleted() {
            if self.servers.get(name).is_some_and(|known| known.uid == node.uid) {
                continue;
            }
            let is_drained = node.is_cordoned && has_schedulable;
            // The owner may switch the machine off as soon as its Node is gone.
            let staying = running()
                .filter(|(other, server)| server.is_voter && *other != name && !self.is_pending(other));
            let holds_node = server.is_voter && (is_drained || !is_majority(staying.count(), servers));
            let (uid, revision) = (node.uid.clone(), server.revision);
            let deletion = Deletion { uid, revision, is_drained, holds_node, verdict: Verdict::Wait };
            self.servers.insert(name.clone(), deletion);
            has_new = true;
        }
        has_new
    }

    /// Whether several deletions cover all running servers, or undrained voters without which there is no majority.
    fn is_mass_deletion(&self, servers: &BTreeMap<String, Observed>) -> bool {
        let keeps_node = |server: &Observed| {
            server.is_running && server.node.as_ref().is_some_and(|node| !node.is_deleted)
        };
        let voters = || servers.iter().filter(|(_, server)| server.is_voter && server.is_running);
        let undrained = voters()
            .filter(|(name, _)| self.servers.get(*name).is_some_and(|known| !known.is_drained))
            .count();
        self.servers.values().any(|deletion| deletion.verdict == Verdict::Keep)
            || self.servers.len() > 1 && !servers.values().any(keeps_node)
            || undrained > 1 && !is_majority(voters().count() - undrained, servers)
    }
}

fn is_majority(count: usize, servers: &BTreeMap<String, Observed>) -> bool {
    count > servers.values().filter(|server| server.is_voter).count() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step has a letter for each voter's Node, and the quiet seconds. `n`: normal, `c`: cordoned, `N` and `C`:
    /// the same, deleted, `A`: deleted again, `-`: gone, `x`: gone and stopped, `r`: restarted. Returns the first
    /// letter of each verdict, in upper case where the Node is held.
    fn verdicts(steps: &[(&str, u64)]) -> String {
        let mut deletions = Deletions::default();
        for (nodes, quiet) in steps {
            let servers = nodes.char_indices().map(|(index, letter)| {
                let node = (!"-x".contains(letter)).then(|| ObservedNode {
                    uid: (letter == 'A').to_string(),
                    is_deleted: letter.is_uppercase(),
                    is_cordoned: "cC".contains(letter),
                });
                let revision = i64::from(letter == 'r');
                (index.to_string(), Observed { revision, is_voter: true, is_running: letter != 'x', node })
            });
            deletions.update(&servers.collect(), Duration::from_secs(*quiet));
        }
        let letter = |deletion: &Deletion| match (deletion.verdict, deletion.holds_node) {
            (Verdict::Keep, _) => 'k',
            (Verdict::Wait, false) => 'w',
            (Verdict::Wait, true) => 'W',
            (Verdict::Remove, false) => 'r',
            (Verdict::Remove, true) => 'R',
        };
        deletions.servers.values().map(letter).collect()
    }

    #[test]
    fn deleting_all_nodes_keeps_every_running_server() {
        assert_eq!(verdicts(&[("NNN", 99)]), "kkk");
        assert_eq!(verdicts(&[("Cnn", 99), ("CNN", 0)]), "kkk");
        assert_eq!(verdicts(&[("Nn", 99), ("NN", 0)]), "kk");
        assert_eq!(verdicts(&[("Nnn", 99), ("-Nn", 14), ("nnN", 30)]), "kkk");
        assert_eq!(verdicts(&[("Nnnn", 99), ("-Nnn", 0)]), "kk");
        assert_eq!(verdicts(&[("Ccc", 99), ("-cc", 14), ("-Cc", 0)]), "kk");
    }

    #[test]
    fn single_or_drained_servers_are_removed() {
        assert_eq!(verdicts(&[("Nnn", 99), ("-nn", 14)]), "w");
        assert_eq!(verdicts(&[("Nnn", 99), ("-nn", 15)]), "r");
        assert_eq!(verdicts(&[("Nnn", 99), ("xnn", 1)]), "r");
        assert_eq!(verdicts(&[("CCn", 99), ("CCn", 2)]), "RR");
        assert_eq!(verdicts(&[("NNnnn", 99), ("--nnn", 15)]), "rr");
        assert_eq!(verdicts(&[("NNN", 99), ("nnA", 5), ("nn-", 15)]), "r");
    }

    #[test]
    fn the_node_stays_while_the_quorum_needs_its_server() {
        assert_eq!([verdicts(&[("Nn", 99)]), verdicts(&[("Nnx", 99)])], ["W", "W"]);
    }

    #[test]
    fn a_restart_or_a_removed_finalizer_cancels_the_removal() {
        assert_eq!(verdicts(&[("Nnn", 99), ("rnn", 15)]), "");
        assert_eq!(verdicts(&[("Cnn", 99), ("-nn", 15)]), "");
    }
}
