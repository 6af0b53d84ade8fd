//! The report of a reset: the new state and the next steps.

use std::fmt;
use std::path::PathBuf;

use chrono::{DateTime, SecondsFormat};

use super::settings::{Flags, command_line};
use super::source::Source;
use crate::identity::ClusterIdentity;

/// A completed reset; its `Display` is the report for the user.
pub struct ResetReport {
    pub(super) source: Source,
    pub(super) revision: i64,
    /// The name of the only member.
    pub(super) member: String,
    /// The advertised host and port of this server's supervisor.
    pub(super) supervisor: String,
    pub(super) aside: PreviousData,
    /// Whether the CAs and token were restored with the data.
    pub(super) sealed: bool,
    pub(super) token: PathBuf,
    /// The copy of the token that was replaced, if one was.
    pub(super) old_token: Option<PathBuf>,
    /// The cluster and the epoch that begins.
    pub(super) cluster: ClusterIdentity,
    /// The snapshot's settings that replace this server's defaults.
    pub(super) kept_settings: Flags,
    pub(super) warnings: Vec<String>,
}

/// The time that restored data reaches, in RFC 3339, if its snapshots record it.
pub(super) fn reached(source: &Source) -> Option<String> {
    let Source::Snapshot(chain) = source else { return None };
    Some(DateTime::from_timestamp_millis(chain.reached?)?.to_rfc3339_opts(SecondsFormat::Secs, true))
}

/// Where the previous data is.
pub(super) enum PreviousData {
    /// Its new path, if there was any data, and its former path.
    Directory(Option<PathBuf>, PathBuf),
    /// A description of the old tables' location.
    Database(String),
}

impl fmt::Display for ResetReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let PreviousData::Directory(..) = self.aside {
            writeln!(f, "The cluster has one member now: this server, {}.", self.member)?;
        }
        match &self.source {
            Source::Own { .. } => {
                writeln!(f, "It keeps this server's data, up to revision {}.", self.revision)?
            }
            Source::Snapshot(chain) => {
                writeln!(f, "Restored {}, up to revision {}.", chain.name, chain.revision)?;
                self.origin(f, chain.k3s_records)?;
                if let Some(encrypted) = &chain.encrypted {
                    writeln!(f, "{encrypted}")?;
                }
            }
        }
        match &self.aside {
            PreviousData::Directory(Some(aside), etcd) => writeln!(
                f,
                "The previous data is in {aside}. To roll back: stop this server, rename {etcd}, and rename {aside} \
                 to {etcd}. Delete it once it is no longer needed.",
                aside = aside.display(),
                etcd = etcd.display()
            )?,
            PreviousData::Directory(None, _) => {}
            PreviousData::Database(old) => writeln!(
                f,
                "The previous tables are in {old}. You can inspect them there, move them back with all servers \
                 stopped, or delete them once they are no longer needed."
            )?,
        }
        if let Some(old) = &self.old_token {
            writeln!(
                f,
                "The previous token is in {}: pass it with --token-file to use the previous data.",
                old.display()
            )?;
        }
        self.next(f)?;
        self.newer_state(f)?;
        self.summary(f)
    }
}

impl ResetReport {
    /// Says which cluster this is and how recent, and what the user may not expect.
    fn summary(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\nCluster {}, epoch {}.", self.cluster.id, self.cluster.epoch)?;
        match (reached(&self.source), &self.source) {
            (Some(time), _) => writeln!(f, "The data is as of {time}.")?,
            (None, Source::Snapshot(_)) => {
                writeln!(f, "The snapshot does not record the time of this data.")?
            }
            (None, Source::Own { .. }) => {}
        }
        if !self.kept_settings.is_empty() {
            writeln!(
                f,
                "This server keeps these settings of the snapshot unless you give others. The other servers need \
                 them too:\n  {}",
                command_line(&self.kept_settings)
            )?;
        }
        self.warnings.iter().try_for_each(|warning| writeln!(f, "WARNING: {warning}"))
    }

    /// Says where the CAs and token come from.
    fn origin(&self, f: &mut fmt::Formatter<'_>, k3s_records: usize) -> fmt::Result {
        if self.sealed {
            return writeln!(
                f,
                "The CAs and the token were restored from the snapshot; the token is in {}.",
                self.token.display()
            );
        }
        writeln!(
            f,
            "The snapshot was not taken by Skiff and contains no Skiff CAs or token. This server keeps its own, or \
             generates new ones when it starts; nodes must rejoin."
        )?;
        match k3s_records {
            0 => Ok(()),
            _ => writeln!(
                f,
                "The snapshot also contained K3s bootstrap data, which was not restored: `skiff takeover` keeps it."
            ),
        }
    }

    fn next(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let PreviousData::Database(_) = self.aside {
            // Until this one has recorded the new epoch, the others may take the data for an outdated copy.
            return writeln!(
                f,
                "\nNext: start this server normally, without --cluster-reset. When it is ready, start the others."
            );
        }
        write!(
            f,
            "\nNext:\n  1. Start this server normally, without --cluster-reset: systemctl start skiff, or skiff \
             server\n  2. When it is ready, start each of the other servers normally, with the token and\n       \
             skiff server --server https://{}\n     A server with data from the old cluster moves it aside \
             automatically and rejoins. Do not start them earlier.\n",
            self.supervisor
        )
    }

    /// Says what becomes of clients, nodes and volumes that are newer than a snapshot.
    fn newer_state(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Source::Snapshot(chain) = &self.source else { return Ok(()) };
        let revision = self.revision;
        match revision > chain.revision {
            true => {
                writeln!(f, "\nThe cluster continues at revision {revision}, so running clients relist.")?
            }
            false => writeln!(
                f,
                "\nRunning clients that have seen revisions after {revision} will treat stale data as current: \
                 restart them (controllers, operators), or repeat the restore without --bump-revision."
            )?,
        }
        writeln!(
            f,
            "The data in volumes was not restored. Once the nodes are back, skiff status names the local-path \
             volumes that lack a directory or a PersistentVolume."
        )
    }
}
