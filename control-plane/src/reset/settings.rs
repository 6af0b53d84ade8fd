//! The cluster's settings in its datastore, and so in each snapshot. K3s stores none: it compares its
//! `CriticalControlArgs` only when a server joins.
//!
//! Each start records the server's settings. A restore on a machine that has not held the cluster saves the
//! snapshot's in a file, where they replace the defaults. A flag that the user gives wins, and leaves that file for
//! good, so removing it later returns to the default, as in K3s.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::error::Error;
use crate::files;
use crate::layout::Layout;
use crate::records::{Change, Records};

const KEY: &str = "/skiff/cluster/settings";
const VERSION: u32 = 1;
/// Servers that start together compete for the record.
const MAX_ATTEMPTS: usize = 8;
/// A restore only names it: on another network, or beside the original cluster, the address is not free.
const VIRTUAL_ADDRESS: &str = "control-plane-vip";

/// The recorded flags that may differ between servers.
pub const PER_SERVER: [&str; 5] = [
    "tls-san",
    VIRTUAL_ADDRESS,
    "system-default-registry",
    "default-local-storage-path",
    "local-storage-keep-deleted",
];

/// Values by flag name. A flag that is absent has its default.
pub type Flags = BTreeMap<String, String>;

/// What a server has of the recorded flags. None is a secret.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ServerSettings {
    /// The values in effect.
    pub flags: Flags,
    /// The flags that the user gave, with any value.
    pub given: BTreeSet<String>,
}

/// The format of the record and of the file.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Stored {
    version: u32,
    flags: Flags,
    /// The server that each value of [`PER_SERVER`] is from. Only that one unsets it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    servers: BTreeMap<String, String>,
}

impl Stored {
    fn new(flags: Flags) -> Stored {
        Stored { version: VERSION, flags, servers: BTreeMap::new() }
    }

    fn decode(text: &[u8]) -> Result<Stored, Error> {
        let stored: Stored = serde_json::from_slice(text)?;
        if stored.version == VERSION { Ok(stored) } else { Err(Error::SettingsVersion(stored.version)) }
    }

    /// The record after a start of the server `node`.
    fn after_start(before: Option<&Stored>, node: &str, flags: &Flags) -> Stored {
        let mut next = Stored::new(flags.clone());
        for flag in PER_SERVER {
            let own = flags.get(flag).map(|value| (node, value));
            let other =
                before.and_then(|before| Some((before.servers.get(flag)?.as_str(), before.flags.get(flag)?)));
            if let Some((server, value)) = own.or(other.filter(|(server, _)| *server != node)) {
                next.flags.insert(flag.to_owned(), value.clone());
                next.servers.insert(flag.to_owned(), server.to_owned());
            }
        }
        next
    }
}

/// The file with the settings that a restore has kept.
#[must_use]
pub fn kept_path(layout: &Layout) -> PathBuf {
    layout.db().join("restored-settings.json")
}

/// The settings that a restore has kept for this server.
///
/// # Errors
/// The file is unreadable or malformed.
pub fn kept(layout: &Layout) -> Result<Flags, String> {
    // A start reads its settings before it completes an interrupted reset.
    if let Some(flags) = super::switch::pending_settings(layout) {
        return Ok(flags);
    }
    let path = kept_path(layout);
    // A directory that cannot be searched is reported by whatever needs it.
    if !path.exists() {
        return Ok(Flags::new());
    }
    let text = files::read(&path)?.unwrap_or_default();
    Stored::decode(&text).map(|stored| stored.flags).map_err(|error| {
        format!(
            "{}: {error}; put the cluster's settings into the config file, and delete this file",
            path.display()
        )
    })
}

/// Replaces the kept settings.
pub(super) fn keep(layout: &Layout, flags: &Flags) -> Result<(), Error> {
    let path = kept_path(layout);
    if flags.is_empty() {
        return skiff_files::ignore_not_found(std::fs::remove_file(&path))
            .map_err(|error| Error::File(format!("failed to delete {}: {error}", path.display())));
    }
    files::write(&path, &serde_json::to_vec_pretty(&Stored::new(flags.clone()))?).map_err(Error::File)
}

/// The flags as on a command line.
#[must_use]
pub fn command_line(flags: &Flags) -> String {
    flags.iter().map(|(flag, value)| format!("--{flag}={value}")).collect::<Vec<_>>().join(" ")
}

/// Records the settings of a starting server, and warns of those that change. A failure is only logged, because a
/// server must start on a full datastore too.
pub async fn record(records: &Records, layout: &Layout, node: &str, settings: &ServerSettings) {
    match update(records, node, &settings.flags).await {
        Ok(changes) => {
            for change in changes {
                tracing::warn!("{change}; it must match on all servers");
            }
        }
        Err(error) => tracing::warn!(%error, "failed to record the cluster's settings for snapshots"),
    }
    if let Err(error) = forget_given(layout, settings) {
        tracing::warn!(%error, "failed to update the restored settings");
    }
}

/// Writes the record, and describes the cluster-wide settings that change.
async fn update(records: &Records, node: &str, flags: &Flags) -> Result<Vec<String>, Error> {
    for _ in 0..MAX_ATTEMPTS {
        let found = records.get(KEY).await?;
        let before = found.as_ref().map(|record| Stored::decode(&record.value)).transpose()?;
        let next = Stored::after_start(before.as_ref(), node, flags);
        let changes = [
            Change::Expect(KEY.to_owned(), found.map_or(0, |record| record.revision)),
            Change::Put(KEY.to_owned(), serde_json::to_vec(&next)?.into()),
        ];
        if before.as_ref() == Some(&next) || records.change(&changes).await? {
            let is_shared = |flag: &str| !PER_SERVER.contains(&flag);
            let changed = before.map(|before| differences(flags, &before.flags, "cluster", is_shared));
            return Ok(changed.unwrap_or_default());
        }
    }
    Err(Error::SettingsConflict)
}

fn forget_given(layout: &Layout, settings: &ServerSettings) -> Result<(), Error> {
    let mut flags = kept(layout).map_err(Error::File)?;
    let count = flags.len();
    flags.retain(|flag, _| !settings.given.contains(flag));
    if flags.len() < count { keep(layout, &flags) } else { Ok(()) }
}

fn differences(ours: &Flags, theirs: &Flags, place: &str, matters: impl Fn(&str) -> bool) -> Vec<String> {
    let shown = |value: Option<&String>| value.map_or("the default".to_owned(), |value| format!("{value:?}"));
    let flags: BTreeSet<&String> = ours.keys().chain(theirs.keys()).collect();
    flags
        .into_iter()
        .map(|flag| (flag, ours.get(flag), theirs.get(flag)))
        .filter(|(flag, ours, theirs)| ours != theirs && matters(flag))
        .map(|(flag, ours, theirs)| {
            format!("--{flag} is {} here and was {} in the {place}", shown(ours), shown(theirs))
        })
        .collect()
}

/// The settings in a datastore; `None` if only earlier releases have served it.
pub(super) async fn stored(records: &Records) -> Result<Option<Flags>, Error> {
    records.get(KEY).await?.map(|record| Ok(Stored::decode(&record.value)?.flags)).transpose()
}

/// Returns the settings of a snapshot that replace the kept ones, and adds warnings. A server that `is_configured`
/// for the cluster keeps none: its configuration is later than the snapshot, and matches that of the other servers.
pub(super) fn restore(
    snapshot: Flags,
    server: &ServerSettings,
    is_configured: bool,
    warnings: &mut Vec<String>,
) -> Flags {
    let is_kept = |flag: &str| !is_configured && flag != VIRTUAL_ADDRESS;
    let matters = |flag: &str| match flag {
        VIRTUAL_ADDRESS => snapshot.contains_key(flag),
        _ if PER_SERVER.contains(&flag) && (is_configured || !snapshot.contains_key(flag)) => false,
        _ => is_configured || server.given.contains(flag),
    };
    for difference in differences(&server.flags, &snapshot, "snapshot", matters) {
        warnings.push(format!(
            "{difference}: unless that is intended, start the servers with the snapshot's value"
        ));
    }
    snapshot.into_iter().filter(|(flag, _)| is_kept(flag)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::in_memory;

    fn flags(line: &str) -> Flags {
        let pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(flag, value)| (flag.to_owned(), value.to_owned())).collect()
    }

    #[tokio::test]
    async fn a_start_names_what_it_changes_and_keeps_the_names_of_other_servers() {
        let records = in_memory();
        assert!(update(&records, "a", &flags("disable=traefik tls-san=lb")).await.unwrap().is_empty());
        let changes = update(&records, "b", &flags("")).await.unwrap();
        assert_eq!(changes, [r#"--disable is the default here and was "traefik" in the cluster"#]);
        assert_eq!(stored(&records).await.unwrap(), Some(flags("tls-san=lb")));
        update(&records, "a", &flags("")).await.unwrap();
        assert_eq!(stored(&records).await.unwrap(), Some(flags("")));
    }

    #[test]
    fn a_restore_keeps_or_names_each_setting() {
        let server = ServerSettings { flags: flags(""), given: ["disable".to_owned()].into() };
        for (is_configured, kept, named) in [
            (false, "cluster-domain=shop disable=traefik", "--control-plane-vip --disable"),
            (true, "", "--cluster-domain --control-plane-vip --disable"),
        ] {
            let snapshot = flags("cluster-domain=shop disable=traefik control-plane-vip=10.0.0.9");
            let mut warnings = Vec::new();
            assert_eq!(restore(snapshot, &server, is_configured, &mut warnings), flags(kept));
            let names: Vec<&str> = warnings.iter().filter_map(|warning| warning.split(' ').next()).collect();
            assert_eq!(names.join(" "), named);
        }
    }
}
