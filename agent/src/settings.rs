//! The cluster's settings that a node needs, as the supervisor serves them.
//!
//! K3s: the `/v1-k3s/config` request of `pkg/agent/config`.

use std::io;
use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skiff_files::blocking_io;
use skiff_token::wire;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::backoff::Backoff;
use crate::files::{self, Readers};
use crate::join::{Identity, JoinError};

/// The saved copy, under the agent's directory.
const FILE: &str = "etc/cluster-settings.json";
const MAX_BYTES: u64 = 64 << 10;
/// How long to wait for a server before using the saved copy.
const FIRST_ANSWER: Duration = Duration::from_secs(2);
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MOST: Duration = Duration::from_secs(30);

/// The unvalidated values of the server flags of these names; lists are comma-separated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClusterSettings {
    /// The addresses of the cluster's DNS.
    pub cluster_dns: String,
    /// The cluster's domain.
    pub cluster_domain: String,
    /// The pod CIDRs.
    pub cluster_cidr: String,
    /// `none` if an external CNI provides the pod network.
    pub flannel_backend: String,
    /// `true` where the IPv6 traffic of pods is masqueraded.
    #[serde(default)]
    pub flannel_ipv6_masq: String,
    /// The registry of the system's images. Older servers do not serve it.
    #[serde(default)]
    pub system_default_registry: String,
}

/// The same, of the flags for the service proxy, network policy, DNS and the service load balancer.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
#[non_exhaustive]
pub struct NetworkSettings {
    /// The Service CIDRs.
    pub service_cidr: String,
    /// The range of node ports.
    pub service_node_port_range: String,
    /// `builtin` or `coredns`. Older servers do not serve it.
    pub cluster_dns_provider: String,
    /// `true` where the overlay uses the nodes' external addresses.
    pub flannel_external_ip: String,
    /// How API servers reach pods.
    pub egress_selector_mode: String,
    /// The packaged components that are disabled.
    pub disable: String,
    /// `true` without the service proxy.
    pub disable_kube_proxy: String,
    /// `true` where NetworkPolicies are not enforced.
    pub disable_network_policy: String,
    /// `true` where nodes share images.
    pub embedded_registry: String,
    /// `true` where Nodes are left to an external cloud provider, if any. Empty in a copy that an older node saved.
    pub disable_cloud_controller: String,
}

/// All settings that a node takes from the servers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeSettings {
    /// Those of the kubelet, the runtime and the pod network.
    #[serde(flatten)]
    pub cluster: ClusterSettings,
    /// Those of the rest of the network.
    #[serde(flatten)]
    pub network: NetworkSettings,
}

#[derive(Deserialize)]
struct Served<T> {
    settings: T,
}

impl Identity {
    /// Fetches the cluster's settings.
    ///
    /// # Errors
    /// No server responds, or the response lacks a setting.
    pub async fn cluster_settings(&self) -> Result<ClusterSettings, JoinError> {
        self.settings().await
    }

    async fn settings<T: DeserializeOwned>(&self) -> Result<T, JoinError> {
        let (path, body) = self.ask_supervisor(wire::CONFIG).await?;
        match serde_json::from_slice::<Served<T>>(&body) {
            Ok(served) => Ok(served.settings),
            Err(error) => Err(JoinError::Answer { path, problem: error.to_string() }),
        }
    }
}

/// Publishes the cluster's settings, and returns once a server has provided them. Until then the
/// saved ones are used, so that the node starts without a server. `T` is [`NodeSettings`] or a part of it.
pub async fn learn_settings<T>(identity: &Identity, settings: &watch::Sender<Option<T>>)
where
    T: Clone + PartialEq + Serialize + DeserializeOwned + Send + 'static,
{
    let publish = |new: T| {
        settings.send_if_modified(|known| known.replace(new.clone()).is_none_or(|old| old != new));
    };
    let file = identity.dir().join(FILE);
    let mut fetched = std::pin::pin!(fetch(identity));
    let served = match timeout(FIRST_ANSWER, &mut fetched).await {
        Ok(served) => served,
        Err(_) => {
            let file = file.clone();
            match blocking_io(move || load(&file)).await {
                Ok(kept) => kept.into_iter().for_each(publish),
                Err(error) => tracing::warn!(%error, "ignoring the saved cluster configuration"),
            }
            fetched.await
        }
    };
    let bytes = serde_json::to_vec_pretty(&served);
    if let Err(error) = blocking_io(move || files::write(&file, &bytes?, Readers::All)).await {
        tracing::warn!(%error, "failed to save the cluster configuration");
    }
    publish(served);
}

async fn fetch<T: DeserializeOwned>(identity: &Identity) -> T {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MOST);
    let mut logged = false;
    loop {
        match identity.settings().await {
            Ok(settings) => return settings,
            // The request has the node's certificate, and no token.
            Err(JoinError::WrongToken) if !std::mem::replace(&mut logged, true) => {
                let error = "the server refuses this node's certificate, as after the node's deletion";
                tracing::warn!(error, "failed to get the cluster configuration; retrying");
            }
            Err(error) if !std::mem::replace(&mut logged, true) => {
                tracing::warn!(%error, "failed to get the cluster configuration; retrying");
            }
            Err(_) => {}
        }
        sleep(backoff.pause()).await;
    }
}

fn load<T: DeserializeOwned>(file: &Path) -> io::Result<Option<T>> {
    let Some(bytes) = files::read(file, MAX_BYTES)? else { return Ok(None) };
    serde_json::from_slice(&bytes).map_err(|error| io::Error::other(format!("{}: {error}", file.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_of_an_older_server_is_read() {
        let answer = r#"{"version":"0.1.0","settings":{"cluster-cidr":"10.42.0.0/16","cluster-dns":"10.43.0.10",
            "cluster-domain":"cluster.local","disable":"","flannel-backend":"vxlan","flannel-ipv6-masq":"false"}}"#;
        let NodeSettings { cluster: settings, network } =
            serde_json::from_str::<Served<_>>(answer).unwrap().settings;
        assert_eq!(network, NetworkSettings::default());
        assert_eq!((&*settings.cluster_dns, &*settings.system_default_registry), ("10.43.0.10", ""));
        assert!(serde_json::from_str::<Served<NodeSettings>>(r#"{"settings":{}}"#).is_err());
    }

    #[test]
    fn a_damaged_copy_is_an_error_that_names_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("settings.json");
        assert_eq!(load::<NodeSettings>(&file).unwrap(), None);
        std::fs::write(&file, "{").unwrap();
        assert!(load::<NodeSettings>(&file).unwrap_err().to_string().contains("settings.json"));
    }
}
