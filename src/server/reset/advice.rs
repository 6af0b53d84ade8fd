//! What a reset tells the user: what stands now, and what to do next.

use std::fmt;
use std::path::PathBuf;

use super::source::Source;

/// A reset that is done.
pub(super) struct Done {
    pub(super) source: Source,
    pub(super) revision: i64,
    pub(super) bumped: bool,
    /// Name of the one member.
    pub(super) member: String,
    /// Where this server's supervisor will be: host and port.
    pub(super) supervisor: String,
    pub(super) aside: Aside,
    /// Authorities and token came with the data.
    pub(super) sealed: bool,
    pub(super) token: PathBuf,
}

/// Where the data is that was here.
pub(super) enum Aside {
    /// In a folder, if there was any; and where it was.
    Folder(Option<PathBuf>, PathBuf),
    /// In the datastore, in these words.
    Database(String),
}

impl fmt::Display for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Aside::Folder(..) = self.aside {
            writeln!(f, "The cluster has one member now: this server, {}.", self.member)?;
        }
        match &self.source {
            Source::Own { .. } => {
                writeln!(f, "It has the data that was here, up to revision {}.", self.revision)?
            }
            Source::Snapshot(chain) => {
                writeln!(f, "Restored {}, up to revision {}.", chain.name, self.revision)?;
                self.origin(f, chain.foreign)?;
                if let Some(encrypted) = &chain.encrypted {
                    writeln!(f, "{encrypted}")?;
                }
            }
        }
        match &self.aside {
            Aside::Folder(Some(aside), etcd) => writeln!(
                f,
                "The data of before is in {aside}. To go back to it: stop this server, rename {etcd}, and rename \
                 {aside} to {etcd}. Delete it when nobody needs it any more.",
                aside = aside.display(),
                etcd = etcd.display()
            )?,
            Aside::Folder(None, _) => {}
            Aside::Database(old) => writeln!(
                f,
                "The tables of before are in {old}: there they can be looked at, moved back with all servers stopped, \
                 or deleted when nobody needs them any more."
            )?,
        }
        self.next(f)?;
        self.caches(f)
    }
}

impl Done {
    /// Authorities and token: those of the snapshot, or of whom else.
    fn origin(&self, f: &mut fmt::Formatter<'_>, foreign: usize) -> fmt::Result {
        if self.sealed {
            return writeln!(
                f,
                "Authorities and token are those of the snapshot; the token is in {}.",
                self.token.display()
            );
        }
        writeln!(
            f,
            "The snapshot is not of skiff: it holds no authorities and no token of ours. This server keeps its own, or \
             makes new ones when it starts; nodes must join anew."
        )?;
        match foreign {
            0 => Ok(()),
            _ => writeln!(
                f,
                "What K3s's servers share stood in it too, which only K3s can open; it was left out."
            ),
        }
    }

    fn next(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Aside::Database(_) = self.aside {
            return writeln!(
                f,
                "\nNext: start every server as always, without --cluster-reset, in any order."
            );
        }
        write!(
            f,
            "\nNext:\n  \
             1. Start this server as always, without --cluster-reset: systemctl start skiff, or skiff server\n  \
             2. When it is ready, start each of the other servers as always, with the token and\n       \
             skiff server --server https://{}\n     \
             One that has data of the old cluster moves it aside by itself and joins anew. Do not start them before.\n",
            self.supervisor
        )
    }

    /// Watches go on from revisions that the old cluster may have given out for something else.
    fn caches(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.source, self.bumped) {
            (Source::Snapshot(_), false) => write!(
                f,
                "\nClients that still run and have seen later revisions than {} take old data for new: restart them \
                 (agents, controllers, operators). Where that cannot be, do the restore again with \
                 --bump-revision 1000000000, which makes them read everything anew.\n",
                self.revision
            ),
            _ => Ok(()),
        }
    }
}
