//! What the flags of a reset ask for.

use crate::cli::Settings;

/// A cluster to reset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reset {
    /// The snapshot to restore; the server's own data stays if there is none.
    pub(super) restore: Option<Restore>,
    /// Raise the revision by this much, and mark everything before as compacted.
    pub(super) bump: Option<i64>,
}

/// A snapshot to restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Restore {
    /// A name in the configured places, a file, or a URL.
    pub(crate) path: String,
    /// How far to go.
    pub(crate) until: Until,
}

/// The state of a chain of snapshots that is wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    /// All that the snapshot holds.
    End,
    /// That at a revision.
    Revision(i64),
    /// That at a moment, in milliseconds since 1970.
    Time(i64),
}

impl Reset {
    /// Reads the flags; `None` where no reset is asked for.
    ///
    /// # Errors
    /// A sentence naming the flags that cannot be together.
    pub(crate) fn from_settings(settings: &Settings) -> Result<Option<Reset>, String> {
        let path = settings.text("cluster-reset-restore-path");
        let until = until(settings)?;
        let bump = settings.int("bump-revision");
        if !settings.bool("cluster-reset") {
            let alone = [
                ("cluster-reset-restore-path", !path.is_empty()),
                ("to-revision or --to-time", until != Until::End),
                ("bump-revision", bump != 0),
            ];
            return match alone.into_iter().find(|(_, given)| *given) {
                Some((flag, _)) => Err(format!(
                    "--{flag} needs --cluster-reset: a snapshot replaces the data of the whole cluster"
                )),
                None => Ok(None),
            };
        }
        if settings.bool("disable-etcd") {
            return Err(
                "--cluster-reset cannot be used with --disable-etcd: reset a server that runs the datastore"
                    .to_owned(),
            );
        }
        if !settings.text("datastore-endpoint").is_empty() && path.is_empty() {
            return Err("--cluster-reset with --datastore-endpoint has no etcd membership to reset; add \
                 --cluster-reset-restore-path to replace the datastore's contents"
                .to_owned());
        }
        if path.is_empty() && until != Until::End {
            return Err("--to-revision and --to-time need --cluster-reset-restore-path".to_owned());
        }
        if bump < 0 {
            return Err("--bump-revision must not be negative".to_owned());
        }
        let restore = (!path.is_empty()).then(|| Restore { path: path.to_owned(), until });
        Ok(Some(Reset { restore, bump: Some(bump).filter(|by| *by > 0) }))
    }
}

fn until(settings: &Settings) -> Result<Until, String> {
    match (settings.int("to-revision"), settings.text("to-time")) {
        (0, "") => Ok(Until::End),
        (revision, "") if revision > 0 => Ok(Until::Revision(revision)),
        (_, "") => Err("--to-revision must be positive".to_owned()),
        (0, time) => match chrono::DateTime::parse_from_rfc3339(time) {
            Ok(at) => Ok(Until::Time(at.timestamp_millis())),
            Err(_) => Err(format!(
                "--to-time: invalid time {time:?}; expected RFC 3339, such as 2026-01-31T03:00:00Z or \
                 2026-01-31T03:00:00+01:00"
            )),
        },
        _ => Err("set either --to-revision or --to-time, not both".to_owned()),
    }
}
