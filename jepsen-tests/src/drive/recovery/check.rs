//! Judges observations by the model. The four properties are:
//!
//! - `backup`: the last good backup exists, and restores.
//! - `truth`: exit status 0, "ready" and "healthy" are true.
//! - `one side`: two sides that reach each other do not both write.
//! - `remedy`: a refusal names a remedy, which works; see also [`super::remedy`].

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Hosts, Model};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Violation {
    #[error("backup: {name} is not in the {place}")]
    BackupMissing { name: String, place: &'static str },
    #[error("backup: it does not restore on a new machine: {0}")]
    BackupUnusable(Box<Violation>),
    #[error("truth: n{host} serves the Secrets {found:?} instead of {expected:?}")]
    WrongData { host: u8, found: BTreeSet<usize>, expected: BTreeSet<usize> },
    #[error("truth: n{0} is ready on an empty or outdated datastore")]
    WrongDatastore(u8),
    #[error("truth: n{0} was ready, and does not serve: {1}")]
    Unavailable(u8, String),
    #[error("truth: a command exited with 0, but {0}")]
    NoEffect(String),
    #[error("truth: `drill` and `restore` disagree; one of them said: {0}")]
    Drill(String),
    #[error("truth: the status is healthy while the servers {0:?} are down or lack their share")]
    FalselyHealthy(Hosts),
    #[error("one side: n{0} and n{1} both take writes, and do not see each other's")]
    TwoSides(u8, u8),
    #[error("one side: the virtual address is on the hosts {0:?}")]
    Holders(Hosts),
    #[error("one side: n{0} has restored the cluster while it runs, without a warning")]
    RestoredBeside(u8),
    #[error("remedy: none is named that applies: {0}")]
    NoRemedy(String),
    #[error("remedy: {0} did not help: {1}")]
    RemedyFailed(String, String),
    #[error("remedy: n{0} neither proceeds nor refuses: {1}")]
    Hangs(u8, String),
    #[error("remedy: n{0} crashed: {1}")]
    Crash(u8, String),
}

/// For each server that has acknowledged a write: the servers whose writes it has read afterwards.
pub(super) type Seen = BTreeMap<u8, Hosts>;

pub(super) fn one_side(seen: &Seen) -> Result<(), Violation> {
    for (reader, writers) in seen {
        if let Some(other) = seen.keys().find(|writer| !writers.contains(writer)) {
            return Err(Violation::TwoSides(*reader, *other));
        }
    }
    Ok(())
}

pub(super) fn holders(model: &Model, holders: Hosts) -> Result<(), Violation> {
    if holders.len() == 1 && holders.is_subset(&model.up) { Ok(()) } else { Err(Violation::Holders(holders)) }
}

pub(super) fn data(host: u8, found: BTreeSet<usize>, expected: &BTreeSet<usize>) -> Result<(), Violation> {
    if found == *expected {
        Ok(())
    } else {
        Err(Violation::WrongData { host, found, expected: expected.clone() })
    }
}

pub(super) fn health(model: &Model, unmounted: &Hosts, is_healthy: bool) -> Result<(), Violation> {
    let faulty = &model.down | unmounted;
    if is_healthy && !faulty.is_empty() { Err(Violation::FalselyHealthy(faulty)) } else { Ok(()) }
}

pub(super) fn backup(name: &str, place: &'static str, files: &BTreeSet<String>) -> Result<(), Violation> {
    if files.contains(name) { Ok(()) } else { Err(Violation::BackupMissing { name: name.to_owned(), place }) }
}

/// Takes the refusal of each, if any.
pub(super) fn drill(drill: Option<&String>, restore: Option<&String>) -> Result<(), Violation> {
    drill.xor(restore).map_or(Ok(()), |refusal| Err(Violation::Drill(refusal.clone())))
}

#[cfg(test)]
mod tests {
    use super::super::model::after;
    use super::super::options::Datastore::Raft;
    use super::*;

    #[test]
    fn servers_that_write_see_each_other_and_one_holds_the_address() {
        let mut seen = Seen::from([(1, [1, 2].into()), (2, [1, 2].into())]);
        assert_eq!(one_side(&seen), Ok(()));
        seen.insert(3, [3].into());
        assert_eq!(one_side(&seen), Err(Violation::TwoSides(1, 3)));
        let model = after(Raft, "add:2");
        assert_eq!(holders(&model, [2].into()), Ok(()));
        for wrong in [Hosts::new(), [1, 2].into(), [3].into()] {
            assert_eq!(holders(&model, wrong.clone()), Err(Violation::Holders(wrong)));
        }
    }

    #[test]
    fn a_server_that_is_down_or_lacks_its_share_is_unhealthy() {
        let down = after(Raft, "add:2,add:3,power-off:3");
        assert_eq!(health(&down, &Hosts::new(), false), Ok(()));
        assert_eq!(health(&down, &Hosts::new(), true), Err(Violation::FalselyHealthy([3].into())));
        let removed = down.after("remove:3".parse().unwrap());
        assert_eq!(health(&removed, &Hosts::new(), true), Ok(()));
        assert_eq!(health(&removed, &[2].into(), true), Err(Violation::FalselyHealthy([2].into())));
    }

    #[test]
    fn a_restore_has_neither_older_nor_newer_data() {
        let expected = after(Raft, "write:1,save:1,write:1,restore:1").content.secrets;
        assert_eq!(data(1, [0, 1].into(), &expected), Ok(()));
        assert!(data(1, [0].into(), &expected).is_err() && data(1, [0, 1, 3].into(), &expected).is_err());
    }

    #[test]
    fn a_backup_is_its_own_file_and_drills_as_it_restores() {
        let files = ["daily-1.json".to_owned(), "daily-2".to_owned()].into();
        assert!(backup("daily-1", "share", &files).is_err() && backup("daily-2", "share", &files).is_ok());
        let refusal = "wrong token".to_owned();
        let refused = Some(&refusal);
        assert!(drill(None, None).is_ok() && drill(refused, refused).is_ok());
        assert!(drill(None, refused).is_err() && drill(refused, None).is_err());
    }
}
