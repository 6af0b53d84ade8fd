//! Decides which server may initialize the datastore, join it or leave it, one at a time. Upstream:
//! `pkg/controller/cluster/statefulset.go`.
//!
//! A member is known by the UID of its *storage*: its claim, or its pod where it is ephemeral. A server whose storage
//! has another UID has lost its data, and must be removed before it joins again.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// What the controller has decided so far. It is stored, as JSON, before it is acted on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Membership {
    /// The storage of each server that was allowed to start, by ordinal.
    pub(super) members: Vec<String>,
    /// The ordinals of those that have never been ready, and so may not have a vote.
    pub(super) joining: BTreeSet<usize>,
    /// The last of them is being removed.
    pub(super) leaving: bool,
    /// The storage of a removed member, until it is gone.
    pub(super) retired: Option<String>,
}

/// What exists of a server.
#[derive(Clone, Debug, Default)]
pub(super) struct Observed {
    pub(super) storage: Option<String>,
    pub(super) is_ready: bool,
}

/// What to do next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Store this.
    Record(Membership),
    /// Remove the member of this ordinal from the datastore, then store this.
    Remove(usize, Membership),
    /// Delete the storage of these ordinals.
    Discard(Vec<usize>),
    /// Most members' claims are gone; only a restore helps.
    QuorumLost,
    /// Nothing, until something changes.
    Wait,
}

impl Membership {
    /// Whether this server has the storage that it joined with.
    pub(super) fn is_member(&self, ordinal: usize, servers: &[Observed]) -> bool {
        let storage = servers.get(ordinal).and_then(|server| server.storage.as_ref());
        storage.is_some() && storage == self.members.get(ordinal)
    }

    pub(super) fn is_ready(&self, ordinal: usize, servers: &[Observed]) -> bool {
        self.is_member(ordinal, servers) && servers[ordinal].is_ready
    }

    /// Whether the first so many members are ready.
    pub(super) fn are_ready(&self, count: usize, servers: &[Observed]) -> bool {
        (0..count).all(|ordinal| self.is_ready(ordinal, servers))
    }

    /// The StatefulSet's replicas: the members, and the one that may join next.
    pub(super) fn replicas(&self, desired: usize, servers: &[Observed]) -> usize {
        let count = self.members.len();
        let may_grow =
            count < desired && !self.leaving && self.retired.is_none() && self.are_ready(count, servers);
        count + usize::from(may_grow)
    }

    pub(super) fn next(&self, desired: usize, servers: &[Observed], is_ephemeral: bool) -> Step {
        let count = self.members.len();
        let storage = |ordinal: usize| servers.get(ordinal).and_then(|server| server.storage.clone());
        let survivors: Vec<usize> = (0..count).filter(|&ordinal| self.is_member(ordinal, servers)).collect();
        let has_quorum = survivors.iter().any(|&ordinal| servers[ordinal].is_ready);
        if self.retired.is_some() {
            return match storage(count) == self.retired {
                true => Step::Discard(vec![count]),
                false => Step::Record(Membership { retired: None, ..self.clone() }),
            };
        }
        if count > 0 && !has_quorum {
            let voters = survivors.iter().filter(|ordinal| !self.joining.contains(ordinal)).count();
            return match survivors.len() {
                0 => Step::Record(Membership::default()),
                all if all == count || voters * 2 > count => Step::Wait,
                _ if is_ephemeral => Step::Discard(survivors),
                _ => Step::QuorumLost,
            };
        }
        let mut next = self.clone();
        next.joining.retain(|&ordinal| ordinal < count && !self.is_ready(ordinal, servers));
        if next != *self {
            return Step::Record(next);
        }
        if self.leaving {
            (next.leaving, next.retired) = (false, next.members.pop());
            return Step::Remove(next.members.len(), next);
        }
        if count > desired && self.are_ready(count - 1, servers) {
            return Step::Record(Membership { leaving: true, ..next });
        }
        if let Some((ordinal, new)) =
            (0..count).find_map(|at| Some((at, storage(at).filter(|_| !survivors.contains(&at))?)))
        {
            next.members[ordinal] = new;
            next.joining.insert(ordinal);
            return Step::Remove(ordinal, next);
        }
        match storage(count).filter(|_| self.replicas(desired, servers) > count) {
            Some(new) => {
                next.members.push(new);
                next.joining.insert(count);
                Step::Record(next)
            }
            None => Step::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter for each server's storage: a capital if it is ready, and `-` for none.
    fn servers(text: &str) -> Vec<Observed> {
        let observed = |letter: char| Observed {
            storage: (letter != '-').then(|| letter.to_lowercase().to_string()),
            is_ready: letter.is_uppercase(),
        };
        text.chars().map(observed).collect()
    }

    fn members(text: &str) -> Membership {
        Membership { members: text.chars().map(String::from).collect(), ..Membership::default() }
    }

    fn joining(ordinal: usize, text: &str) -> Membership {
        Membership { joining: [ordinal].into(), ..members(text) }
    }

    #[test]
    fn a_server_that_has_not_joined_yet_does_not_count_towards_the_quorum() {
        assert_eq!(joining(0, "xbc").next(3, &servers("xyc"), true), Step::Discard(vec![0, 2]));
        assert_eq!(joining(1, "ab").next(3, &servers("ab"), true), Step::Wait);
        assert_eq!(joining(0, "xbc").next(3, &servers("XBC"), true), Step::Record(members("xbc")));
    }

    #[test]
    fn servers_join_one_at_a_time_while_all_others_are_ready() {
        assert_eq!(members("").replicas(3, &[]), 1);
        assert_eq!(members("").next(3, &servers("a"), false), Step::Record(joining(0, "a")));
        assert_eq!(members("a").replicas(3, &servers("a")), 1);
        assert_eq!(members("a").replicas(3, &servers("A")), 2);
        assert_eq!(members("a").next(3, &servers("Ab"), false), Step::Record(joining(1, "ab")));
        assert_eq!(members("ab").next(3, &servers("Abc"), false), Step::Wait);
        assert_eq!(members("abc").replicas(3, &servers("abc")), 3);
    }

    #[test]
    fn a_server_that_lost_its_data_is_removed_before_it_joins_and_never_initializes() {
        assert_eq!(members("abc").next(3, &servers("-BC"), true), Step::Wait);
        assert_eq!(members("abc").next(3, &servers("xBC"), true), Step::Remove(0, joining(0, "xbc")));
        assert_eq!(members("abc").next(3, &servers("xbc"), true), Step::Wait);
    }

    #[test]
    fn without_most_members_only_an_ephemeral_cluster_starts_over() {
        assert_eq!(members("abc").next(3, &servers("xyc"), false), Step::QuorumLost);
        assert_eq!(members("abc").next(3, &servers("xyc"), true), Step::Discard(vec![2]));
        assert_eq!(members("abc").next(3, &servers("xyz"), true), Step::Record(members("")));
        // The second was still a learner.
        assert_eq!(members("ab").next(3, &servers("Ax"), true), Step::Remove(1, joining(1, "ax")));
    }

    #[test]
    fn a_server_that_has_begun_to_leave_finishes_even_if_it_is_wanted_again() {
        assert_eq!(members("abc").next(1, &servers("AbC"), false), Step::Wait);
        let leaving = Membership { leaving: true, ..members("abc") };
        assert_eq!(members("abc").next(1, &servers("ABc"), false), Step::Record(leaving.clone()));
        let retired = Membership { retired: Some("c".to_owned()), ..members("ab") };
        assert_eq!(leaving.next(3, &servers("ABC"), false), Step::Remove(2, retired.clone()));
        assert_eq!(retired.replicas(3, &servers("ABc")), 2);
        assert_eq!(retired.next(3, &servers("ABc"), false), Step::Discard(vec![2]));
        assert_eq!(retired.next(3, &servers("AB-"), false), Step::Record(members("ab")));
    }
}
