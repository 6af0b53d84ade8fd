//! The paths of a server's files under the data directory; the same as in K3s.

use std::path::{Path, PathBuf};

/// The paths under one data directory.
#[derive(Debug, Clone)]
pub struct Layout {
    server: PathBuf,
}

impl Layout {
    /// The layout of this data directory.
    #[must_use]
    pub fn new(data_dir: &Path) -> Layout {
        Layout { server: data_dir.join("server") }
    }

    /// The server directory.
    #[must_use]
    pub fn server(&self) -> &Path {
        &self.server
    }

    /// CAs, certificates and keys.
    #[must_use]
    pub fn tls(&self) -> PathBuf {
        self.server.join("tls")
    }

    /// The server token.
    #[must_use]
    pub fn token(&self) -> PathBuf {
        self.server.join("token")
    }

    /// A symlink to the server token, under its older name.
    #[must_use]
    pub fn node_token(&self) -> PathBuf {
        self.server.join("node-token")
    }

    /// The agent token.
    #[must_use]
    pub fn agent_token(&self) -> PathBuf {
        self.server.join("agent-token")
    }

    /// The embedded etcd's data directory.
    #[must_use]
    pub fn etcd(&self) -> PathBuf {
        self.server.join("db/etcd")
    }

    /// The parent of the current and pre-reset data directories, and of an SQL datastore's replica.
    #[must_use]
    pub fn db(&self) -> PathBuf {
        self.server.join("db")
    }

    /// Exists from a cluster reset until the next normal start.
    #[must_use]
    pub fn reset_flag(&self) -> PathBuf {
        self.db().join("reset-flag")
    }

    /// Exists while a reset moves the new data into place.
    #[must_use]
    pub fn reset_switch(&self) -> PathBuf {
        self.db().join("reset-switch")
    }

    /// Exists while `skiff takeover` fills the data directory.
    #[must_use]
    pub fn unfinished_takeover(&self) -> PathBuf {
        self.server.with_file_name("takeover").join("unfinished")
    }

    /// The IDs of the clusters that this data replaces, until the datastore records them.
    #[must_use]
    pub fn replaced(&self) -> PathBuf {
        self.etcd().join("replaced")
    }

    /// The etcd member name.
    #[must_use]
    pub fn member_name(&self) -> PathBuf {
        self.etcd().join("name")
    }

    /// etcd's `member` directory.
    #[must_use]
    pub fn member(&self) -> PathBuf {
        self.etcd().join("member")
    }

    /// Exists from when the member is added as a learner until it is promoted.
    #[must_use]
    pub fn joining(&self) -> PathBuf {
        self.etcd().join("joining")
    }

    /// Whether this server has an etcd member.
    #[must_use]
    pub fn has_member(&self) -> bool {
        self.member().join("metadata").exists()
    }

    /// The saved etcd endpoints of a server with `--disable-etcd`, one URL per line.
    #[must_use]
    pub fn endpoints(&self) -> PathBuf {
        self.server.join("etcd-endpoints")
    }

    /// The default SQLite database.
    #[must_use]
    pub fn sqlite(&self) -> PathBuf {
        self.server.join("db/state.db")
    }

    /// Snapshots of the datastore.
    #[must_use]
    pub fn snapshots(&self) -> PathBuf {
        self.server.join("db/snapshots")
    }

    /// The auto-deploying manifests.
    #[must_use]
    pub fn manifests(&self) -> PathBuf {
        self.server.join("manifests")
    }

    /// The files that are served below `/static/`.
    #[must_use]
    pub fn static_dir(&self) -> PathBuf {
        self.server.join("static")
    }

    /// The admin kubeconfig.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.server.join("cred/admin.kubeconfig")
    }

    /// The environment file for etcdctl.
    #[must_use]
    pub fn etcdctl(&self) -> PathBuf {
        self.server.join("etcdctl.env")
    }

    /// The persistent random ID of this host.
    #[must_use]
    pub fn node_id(&self) -> PathBuf {
        self.server.join("node-id")
    }

    /// The record of a `skiff agent`'s join, if an agent was the last to run this machine's node.
    #[must_use]
    pub fn agent_join(&self) -> Option<PathBuf> {
        let dir = self.server().with_file_name("agent");
        Some(dir.join("joined.json")).filter(|joined| joined.exists() && !dir.join("embedded").exists())
    }
}
