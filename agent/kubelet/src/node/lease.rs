//! The node's heartbeat. Upstream: `k8s.io/component-helpers/apimachinery/lease`.

use std::sync::Arc;
use std::time::Duration;

use skiff_kube::api::coordination::v1::{Lease, LeaseSpec};
use skiff_kube::core::Node;
use skiff_kube::meta::{MicroTime, ObjectMeta, OwnerReference};
use skiff_kube::{Api, Backoff, Error, Object, jiff};
use tokio::time::{sleep, timeout};

use crate::context::Context;

const NAMESPACE: &str = "kube-node-lease";
const DURATION_SECONDS: i32 = 40;
/// A renewal that takes longer is given up, so that another fits into the lease's duration.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
const INTERVAL: Duration = Duration::from_secs(10);
/// The renewals that are left out after each one while `is_slow` holds.
const SKIPPED: usize = 2;

/// Renews the lease for as long as the Node exists.
pub(crate) async fn renew_lease(context: Arc<Context>, is_slow: Arc<dyn Fn() -> bool + Send + Sync>) {
    let api = Api::<Lease>::namespaced(&context.client, NAMESPACE);
    let interval = context.config.node_status_update_frequency.min(INTERVAL);
    let (mut nodes, mut backoff, mut known, mut failing) = (context.node.subscribe(), RETRY, None, false);
    loop {
        let Ok(Some(node)) = nodes.wait_for(Option::is_some).await.map(|node| node.clone()) else { return };
        let late = Error::Transport(format!("no answer within {TIMEOUT:?}"));
        match timeout(TIMEOUT, renew(&api, &node, known.take())).await.unwrap_or(Err(late)) {
            Ok(lease) => {
                if std::mem::take(&mut failing) {
                    tracing::info!("the node's lease is renewed again");
                }
                known = Some(lease);
                backoff.reset();
                sleep(interval).await;
                for _ in 0..SKIPPED {
                    if interval == INTERVAL && is_slow() {
                        sleep(interval).await;
                    }
                }
            }
            Err(error) => {
                if !std::mem::replace(&mut failing, true) {
                    tracing::warn!(%error, "cannot renew the node's lease; trying again");
                }
                sleep(backoff.jittered()).await;
            }
        }
    }
}

async fn renew(api: &Api<Lease>, node: &Node, known: Option<Lease>) -> Result<Lease, Error> {
    let existing = match known {
        Some(lease) => Some(lease),
        None => api.get_optional(node.name()).await?,
    };
    let exists = existing.is_some();
    let mut metadata = existing.map(|lease| lease.metadata).unwrap_or_else(|| ObjectMeta {
        name: Some(node.name().to_owned()),
        namespace: Some(NAMESPACE.to_owned()),
        ..ObjectMeta::default()
    });
    metadata.owner_references = Some(vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: node.name().to_owned(),
        uid: node.uid().to_owned(),
        ..OwnerReference::default()
    }]);
    let spec = LeaseSpec {
        holder_identity: Some(node.name().to_owned()),
        lease_duration_seconds: Some(DURATION_SECONDS),
        renew_time: Some(MicroTime(jiff::Timestamp::now())),
        ..LeaseSpec::default()
    };
    let lease = Lease { metadata, spec: Some(spec) };
    if exists { api.update(&lease).await } else { api.create(&lease).await }
}
