//! Where a server's files are: K3s's places below the data directory.

use std::path::{Path, PathBuf};

/// The places below one data directory.
#[derive(Debug, Clone)]
pub struct Layout {
    server: PathBuf,
}

impl Layout {
    /// Those of this data directory.
    #[must_use]
    pub fn new(data_dir: &Path) -> Layout {
        Layout { server: data_dir.join("server") }
    }

    /// Everything of the server.
    #[must_use]
    pub fn server(&self) -> &Path {
        &self.server
    }

    /// CAs, certificates and keys.
    #[must_use]
    pub fn tls(&self) -> PathBuf {
        self.server.join("tls")
    }

    /// The secret that servers join with.
    #[must_use]
    pub fn token(&self) -> PathBuf {
        self.server.join("token")
    }

    /// A link to it, by an older name.
    #[must_use]
    pub fn node_token(&self) -> PathBuf {
        self.server.join("node-token")
    }

    /// The secret that agents join with.
    #[must_use]
    pub fn agent_token(&self) -> PathBuf {
        self.server.join("agent-token")
    }

    /// The store's data.
    #[must_use]
    pub fn etcd(&self) -> PathBuf {
        self.server.join("db/etcd")
    }

    /// The databases of this server: of now, and of before a reset.
    #[must_use]
    pub fn db(&self) -> PathBuf {
        self.server.join("db")
    }

    /// There from a reset of the cluster to the next start without one.
    #[must_use]
    pub fn reset_flag(&self) -> PathBuf {
        self.db().join("reset-flag")
    }

    /// There while what a reset has made is put in place.
    #[must_use]
    pub fn reset_switch(&self) -> PathBuf {
        self.db().join("reset-switch")
    }

    /// Ids of clusters that the store's data comes after, until the data itself says so.
    #[must_use]
    pub fn replaced(&self) -> PathBuf {
        self.etcd().join("replaced")
    }

    /// The store's name in its cluster.
    #[must_use]
    pub fn member_name(&self) -> PathBuf {
        self.etcd().join("name")
    }

    /// The store's own part of its data.
    #[must_use]
    pub fn member(&self) -> PathBuf {
        self.etcd().join("member")
    }

    /// There from when the store was added to a cluster until it has a vote.
    #[must_use]
    pub fn joining(&self) -> PathBuf {
        self.etcd().join("joining")
    }

    /// True once this server has a store of its own.
    #[must_use]
    pub fn has_member(&self) -> bool {
        self.member().join("metadata").exists()
    }

    /// Where the members of the store are that this server uses, a URL a line; only
    /// where it has none of its own.
    #[must_use]
    pub fn endpoints(&self) -> PathBuf {
        self.server.join("etcd-endpoints")
    }

    /// The SQLite database that is used if one is asked for without a path.
    #[must_use]
    pub fn sqlite(&self) -> PathBuf {
        self.server.join("db/state.db")
    }

    /// Snapshots of the datastore.
    #[must_use]
    pub fn snapshots(&self) -> PathBuf {
        self.server.join("db/snapshots")
    }

    /// What the cluster is to have, as files.
    #[must_use]
    pub fn manifests(&self) -> PathBuf {
        self.server.join("manifests")
    }

    /// What kubectl needs to be an administrator.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.server.join("cred/admin.kubeconfig")
    }

    /// What to source in a shell to use etcdctl.
    #[must_use]
    pub fn etcdctl(&self) -> PathBuf {
        self.server.join("etcdctl.env")
    }

    /// A fixed random ID of this machine.
    #[must_use]
    pub fn node_id(&self) -> PathBuf {
        self.server.join("node-id")
    }
}
