//! The configuration of a member whose data directory is created offline.

use std::path::Path;

use skiff_raft::node::NodeConfig;
use skiff_raft::offline::Restored;
use skiff_store_tools::etcdutl::{CreateError, create_data_dir};

use crate::cli::table::ETCD;
use crate::cli::{Request, Settings};
use crate::config::Config;
use crate::etcd::node_config;

// The flags that have the same meaning as for `skiff etcd`.
#[derive(Debug, clap::Args)]
pub(crate) struct MemberArgs {
    /// Name of the new member
    #[arg(long, default_value = "default")]
    name: String,
    /// Members of the new cluster (name=peer-url,...); the same on every member
    #[arg(long, value_name = "LIST", default_value = "default=http://localhost:2380")]
    initial_cluster: String,
    /// Token that distinguishes the new cluster from others with the same members; do not reuse the old one
    #[arg(long, value_name = "TOKEN", default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Peer URLs that the new member advertises
    #[arg(long, value_name = "URLS", default_value = "http://localhost:2380")]
    initial_advertise_peer_urls: String,
}

impl MemberArgs {
    /// Validates the flags as `skiff etcd` does at startup. An empty value selects its default.
    pub(crate) fn node_config(&self, data_dir: &str) -> Result<NodeConfig, String> {
        let flags = [
            ("name", self.name.as_str()),
            ("data-dir", data_dir),
            ("initial-cluster", &self.initial_cluster),
            ("initial-cluster-token", &self.initial_cluster_token),
            ("initial-advertise-peer-urls", &self.initial_advertise_peer_urls),
        ];
        let flags = flags.iter().filter(|(_, text)| !text.is_empty());
        let flags: Vec<String> = flags.map(|(name, text)| format!("--{name}={text}")).collect();
        match Settings::parse(&ETCD, flags, []).map_err(|error| error.to_string())? {
            Request::Run(settings) => Ok(node_config(&Config::from_settings(&settings)?)),
            _ => Err("invalid member flags".to_owned()),
        }
    }
}

/// [`CreateError`], with the directory's error as a message.
pub(crate) enum RestoreError {
    Contents(skiff_store::Error),
    Place(String),
}

/// [`create_data_dir`] for the member that `config` describes.
pub(crate) fn make(
    config: &Config,
    bump_revision: Option<i64>,
    unpack: impl FnOnce(&Path) -> skiff_store::Result<()>,
) -> Result<Restored, RestoreError> {
    create_data_dir(&node_config(config), bump_revision, unpack).map_err(|error| match error {
        CreateError::Contents(error) => RestoreError::Contents(error),
        CreateError::Directory(error) => RestoreError::Place(error.to_string()),
    })
}
