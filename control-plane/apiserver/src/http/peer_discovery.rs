//! Finds the other servers that serve what `runtime-config` turns off on this one. It needs `peer-ca-file`.
//!
//! Upstream: `k8s.io/apiserver/pkg/util/peerproxy`. Resources that only a newer release knows are not looked for.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use crate::client_config::{Location, WebhookClientConfig};
use crate::error::Result;
use crate::object;
use crate::peers::Routes;
use crate::resource::{Registry, Resource};
use crate::server::ApiServer;

/// How long the peers' discovery is used. It is fetched only for a request.
const MAX_AGE: Duration = Duration::from_secs(5);
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_PEERS: usize = 16;

fn key(resource: &Resource) -> (String, String) {
    (resource.api_version(), resource.plural.clone())
}

impl ApiServer {
    pub(super) async fn peer_serving(&self, resource: &Resource) -> Result<Option<WebhookClientConfig>> {
        Ok(self.peer_routes().await?.get(&key(resource)).cloned())
    }

    /// The resources that this server or a peer serves.
    pub(super) async fn published_with_peers(&self) -> Arc<Registry> {
        // Discovery works without the datastore, which has the peers' addresses.
        let routes = self.peer_routes().await.unwrap_or_default();
        if routes.is_empty() {
            return self.published();
        }
        let is_served = |resource: &&Arc<Resource>| {
            self.runtime_config.serves(resource) || routes.contains_key(&key(resource))
        };
        Arc::new(Registry::new(self.registry().iter().filter(is_served).cloned().collect()))
    }

    async fn peer_routes(&self) -> Result<Arc<Routes>> {
        let Some(peers) = &self.peers else { return Ok(Arc::default()) };
        let disabled: BTreeSet<String> = self
            .registry
            .iter()
            .filter(|resource| !self.runtime_config.serves(resource))
            .map(|resource| resource.api_version())
            .collect();
        if disabled.is_empty() {
            return Ok(Arc::default());
        }
        let mut cached = peers.routes.lock().await;
        if let Some((_, routes)) = cached.as_ref().filter(|(fetched, _)| fetched.elapsed() < MAX_AGE) {
            return Ok(routes.clone());
        }
        let mut leases = self.engine.storage.master_leases().await?;
        leases.retain(|lease| Some(lease.server) != self.reached);
        let mut fetches = Vec::new();
        for lease in leases.iter().take(MAX_PEERS) {
            let peer = WebhookClientConfig {
                location: Location::Url(format!("https://{}", lease.server)),
                ca_bundle: peers.ca_bundle.clone(),
                insecure_skip_tls_verify: false,
                uses_front_proxy: true,
                credentials: None,
            };
            fetches.extend(disabled.iter().map(|version| self.routes_to(peer.clone(), version)));
        }
        let answers = join_all(fetches).await;
        // A silent peer keeps its routes unless another takes them: a 404 would tell clients that the objects are gone.
        let mut routes = cached.as_ref().map(|(_, routes)| Routes::clone(routes)).unwrap_or_default();
        routes.retain(|_, peer| answers.iter().any(|answer| answer.as_ref().err() == Some(&peer.url())));
        routes.extend(answers.into_iter().flatten().flatten());
        let routes = Arc::new(routes);
        *cached = Some((Instant::now(), routes.clone()));
        Ok(routes)
    }

    /// Empty if the peer does not serve the version. The error is the URL of one that does not answer.
    async fn routes_to(&self, peer: WebhookClientConfig, api_version: &str) -> Result<Routes, String> {
        let path = format!("/apis/{api_version}");
        let list = self.webhook_client.get(&self.engine.caches, &peer, &path, DISCOVERY_TIMEOUT).await;
        if list.is_err()
            && let Err(why) =
                self.webhook_client.get(&self.engine.caches, &peer, "/version", DISCOVERY_TIMEOUT).await
        {
            tracing::debug!(why = why.message, "failed to fetch a peer's discovery");
            return Err(peer.url());
        }
        let list = list.unwrap_or_default();
        let names = list["resources"].as_array().into_iter().flatten().map(|one| object::text(one, "name"));
        Ok(names.map(|name| ((api_version.to_owned(), name.to_owned()), peer.clone())).collect())
    }
}
