//! A step, and its text: `wipe:2` wipes the host n2.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use clap::ValueEnum;

use crate::drive::batch::name;

/// The hosts for servers. The first founds the cluster.
pub(super) const HOSTS: RangeInclusive<u8> = 1..=4;

/// What the owner does, or what happens to a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// Create a Secret
    Write,
    /// Save a snapshot, and prune all but the newest
    Save,
    /// Rotate the token; config files keep the old one
    RotateToken,
    /// Rotate the CAs
    RotateCa,
    /// Rotate the key that encrypts Secrets
    RotateKey,
    /// Install a server, and join it
    Add,
    /// Remove a server, which keeps its disk
    Remove,
    /// A server loses power, and stays off
    PowerOff,
    /// A server is reinstalled with its old config file
    Wipe,
    /// The datastore's disk is lost: server/db, or the database
    LoseDisk,
    /// The share for snapshots is unmounted
    LoseShare,
    /// Start a server on an empty database
    ChangeEndpoint,
    /// Start a server on the cluster's previous datastore
    RevertEndpoint,
    /// Migrate to a new PostgreSQL database
    Migrate,
    /// All other servers are lost; reset this one
    Reset,
    /// Drill and restore the newest snapshot on a server; the others rejoin
    Restore,
    /// All servers are lost; restore on a new machine, and a new database
    RestoreNew,
    /// As restore-new, but first try it while the cluster runs
    RestoreEarly,
    /// A lost or removed server boots with its old data and config file
    Return,
    /// A quorum of lost servers boots behind a partition, which then heals
    Split,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) kind: Kind,
    pub(super) host: u8,
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", name(&self.kind), self.host)
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ParseError {
    #[error("unknown kind of step; `jepsen-tests list` has them")]
    Kind,
    #[error("expected KIND:HOST, with a host from {} to {}", HOSTS.start(), HOSTS.end())]
    Host,
}

impl FromStr for Step {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Step, ParseError> {
        let (kind, host) = text.trim().split_once(':').ok_or(ParseError::Host)?;
        let host = host.parse().ok().filter(|host| HOSTS.contains(host)).ok_or(ParseError::Host)?;
        Ok(Step { kind: Kind::from_str(kind, false).map_err(|_| ParseError::Kind)?, host })
    }
}

/// A sequence as `--sequence` takes it.
pub(super) fn text(steps: &[Step]) -> String {
    steps.iter().map(Step::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
pub(super) fn parse(text: &str) -> Vec<Step> {
    text.split_terminator(',').map(|step| step.parse().unwrap()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sequence_is_read_as_it_is_printed() {
        assert_eq!(text(&parse("rotate-ca:1, restore-new:4")), "rotate-ca:1,restore-new:4");
        assert_eq!("dance:1".parse::<Step>(), Err(ParseError::Kind));
        for step in ["", "save", "save:0", "save:5", "save:n1"] {
            assert_eq!(step.parse::<Step>(), Err(ParseError::Host), "{step}");
        }
    }
}
