//! Polls the cluster's CA bundles over one kept-alive connection. K3s's agents read them only when they start.

use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use skiff_tls::https;
use skiff_token::{CaBundle, wire};
use tokio::time::sleep;

use super::{Identity, trust};

const POLL_INTERVAL: Duration = Duration::from_secs(5);

impl Identity {
    /// Returns once a trusted server has other CAs than this node. It changes nothing.
    pub(super) async fn wait_for_new_cas(self: &Arc<Self>) {
        let client = https::direct(ClientConfig::clone(&self.tls()())).http1_only();
        let client = match client.timeout(self.options.request_timeout).build() {
            Ok(client) => client,
            Err(error) => {
                tracing::warn!(%error, "failed to watch the cluster's CAs");
                return std::future::pending().await;
            }
        };
        let (servers, clients) = (self.authorities(), self.client_ca());
        let client_ca = format!("{}{}", wire::PREFIX, wire::CLIENT_CA);
        loop {
            sleep(POLL_INTERVAL).await;
            let changed = match self.get_bundle(&client, wire::CA_CERTS).await {
                Some(bundle) if bundle != servers => true,
                Some(_) => self.get_bundle(&client, &client_ca).await.is_some_and(|bundle| bundle != clients),
                // A restored server may reject the node's certificate.
                None => trust::fetch(&self.options, servers.certificates())
                    .await
                    .is_ok_and(|bundle| bundle != servers),
            };
            if changed {
                return;
            }
        }
    }

    /// Failures are left to the renewal loop to report.
    async fn get_bundle(&self, client: &reqwest::Client, path: &str) -> Option<CaBundle> {
        let response = client.get(format!("https://{}{path}", self.options.server)).send().await.ok()?;
        CaBundle::from_pem(https::read_body(response.error_for_status().ok()?, wire::MAX_BODY).await.ok()?)
            .ok()
    }
}
