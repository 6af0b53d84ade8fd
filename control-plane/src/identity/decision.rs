//! Decides whether a data directory may serve a datastore, and as which epoch. No I/O.

use super::held::Held;
use super::record::Found;
use super::{ClusterIdentity, Error};

/// What a start does with the identity that it found.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Serves it. A datastore without one gets one.
    Keep,
    /// Begins the epoch that a reset on this server has chosen.
    Reset(ClusterIdentity),
    /// Begins a new epoch, since another copy of the data may exist. That must not be in use.
    Raise,
}

/// A server's start.
pub(super) struct Start<'a> {
    pub(super) held: Option<&'a Held>,
    pub(super) location: &'a str,
    /// The datastore is that of other servers, so its owner has not put it in place for this one.
    pub(super) is_guest: bool,
}

impl Start<'_> {
    pub(super) fn decide(&self, found: &Found) -> Result<Decision, Error> {
        let as_found = if found.is_copy() { Decision::Raise } else { Decision::Keep };
        let Some(held) = self.held else { return Ok(as_found) };
        let location = self.location;
        let has_moved = held.location != location;
        let is_unserved = found.is_copy() || (found.record.is_none() && !has_moved);
        if is_unserved && held.reset.as_ref().is_some_and(|reset| reset.source == found.identity) {
            return held.superseded().map_or(Ok(Decision::Reset(held.identity.clone())), Err);
        }
        let identity = match &found.identity {
            _ if found.is_empty => return Err(held.mismatch(format!("{location} is empty"))),
            Some(identity) if identity.id == held.identity.id => identity,
            Some(other) => {
                return Err(held.mismatch(format!("{location} holds another cluster, {}", other.id)));
            }
            None => return Err(held.mismatch(format!("{location} holds another cluster"))),
        };
        let (epoch, own) = (identity.epoch, held.identity.epoch);
        // A restore on another server has put a snapshot into the shared database.
        let is_restored = found.is_copy() && !has_moved;
        if let Some(superseded) = held.superseded().filter(|_| epoch < held.latest_epoch() && !is_restored) {
            return Err(superseded);
        }
        if epoch > own || is_restored || (epoch == own && !has_moved) {
            return Ok(as_found);
        }
        if epoch < own && (has_moved || self.is_guest) {
            return Err(held.mismatch(format!("{location} holds the earlier epoch {epoch}")));
        }
        if has_moved && found.revision < held.revision {
            return Err(held.mismatch(format!(
                "{location} is an outdated copy: it ends at revision {}, and the cluster has reached {} (copy it from \
                 the server that stopped last)",
                found.revision, held.revision
            )));
        }
        // The data has moved, or earlier data was put back in place.
        Ok(Decision::Raise)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Successor;
    use super::super::held::PendingReset;
    use super::super::record::Stored;
    use super::*;

    fn identity(id: &str, epoch: u64) -> ClusterIdentity {
        ClusterIdentity { id: id.to_owned(), epoch }
    }

    fn served(id: &str, epoch: u64, revision: i64) -> Found {
        let record = Some((Stored::new(identity(id, epoch), 1, Vec::new()), 2));
        Found { identity: Some(identity(id, epoch)), record, is_empty: false, store: 1, revision }
    }

    fn copy(id: &str, epoch: u64, revision: i64) -> Found {
        Found { store: 2, ..served(id, epoch, revision) }
    }

    fn empty() -> Found {
        Found { is_empty: true, ..Found::default() }
    }

    fn held() -> Held {
        Held::new(identity("a", 5), "here".to_owned(), 1, 100)
    }

    #[track_caller]
    fn check(held: Option<&Held>, is_guest: bool, cases: &[(&str, Found, &str)]) {
        for (location, found, expected) in cases {
            let decided = Start { held, location, is_guest }.decide(found);
            let said = decided.map_or_else(|error| error.to_string(), |decision| format!("{decision:?}"));
            assert!(said.contains(expected), "{location}, {found:?}: {said}");
        }
    }

    #[test]
    fn a_new_data_directory_takes_any_datastore() {
        let cases = [
            ("here", empty(), "Keep"),
            ("here", served("b", 1, 1), "Keep"),
            ("here", copy("b", 1, 1), "Raise"),
        ];
        check(None, false, &cases);
    }

    #[test]
    fn a_data_directory_serves_only_its_own_cluster_and_no_outdated_copy() {
        let cases = [
            ("here", served("a", 5, 100), "Keep"),
            ("here", served("a", 5, 90), "Keep"),
            ("there", served("a", 6, 1), "Keep"),
            ("here", empty(), "here is empty"),
            ("there", empty(), "--accept-datastore=5"),
            ("here", served("b", 9, 900), "another cluster, b"),
            ("here", Found::default(), "another cluster"),
            ("there", copy("a", 5, 100), "Raise"),
            ("there", served("a", 5, 100), "Raise"),
            ("there", copy("a", 5, 99), "outdated copy"),
            ("there", served("a", 4, 900), "earlier epoch 4"),
            ("here", served("a", 4, 1), "Raise"),
            ("here", copy("a", 4, 1), "Raise"),
        ];
        check(Some(&held()), false, &cases);
        check(Some(&held()), true, &[("here", served("a", 4, 1), "earlier epoch 4")]);
    }

    #[test]
    fn a_reset_gives_its_epoch_only_to_the_data_that_it_made() {
        let pending =
            |source| Held { reset: Some(PendingReset { source, ..PendingReset::default() }), ..held() };
        let cases = [
            ("here", copy("a", 3, 1), "Reset"),
            ("pooler", copy("a", 3, 1), "Reset"),
            ("there", served("a", 3, 900), "earlier epoch 3"),
            ("here", served("a", 6, 1), "Keep"),
            ("here", empty(), "is empty"),
        ];
        check(Some(&pending(Some(identity("a", 3)))), false, &cases);
        check(Some(&pending(None)), false, &[("here", empty(), "Reset"), ("there", empty(), "is empty")]);
    }

    #[test]
    fn a_superseded_epoch_stays_down() {
        let successor =
            Successor { epoch: 7, url: "https://b:1".to_owned(), is_external: true, is_known: true };
        let cases = [
            ("here", served("a", 5, 100), "continues without it at https://b:1"),
            ("there", copy("a", 5, 100), "continues without it"),
            ("there", served("a", 7, 1), "Keep"),
        ];
        check(Some(&Held { successor: Some(successor), ..held() }), false, &cases);
    }
}
