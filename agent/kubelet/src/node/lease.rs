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
/// While heartbeats reach the controller within the process, so many are not written after each that is.
const SKIPPED: usize = 11;
const EXTENDED_SECONDS: i32 = 160;

/// Renews the lease for as long as the Node exists.
pub(crate) async fn renew_lease(context: Arc<Context>, send_locally: Arc<dyn Fn() -> bool + Send + Sync>) {
    let api = Api::<Lease>::namespaced(&context.client, NAMESPACE);
    let interval = context.config.node_status_update_frequency.min(INTERVAL);
    let (mut nodes, mut backoff, mut known, mut failing) = (context.node.subscribe(), RETRY, None, false);
    let is_sent = || interval == INTERVAL && send_locally();
    let mut is_local = is_sent();
    loop {
        let Ok(Some(node)) = nodes.wait_for(Option::is_some).await.map(|node| node.clone()) else { return };
        let late = Error::Transport(format!("no answer within {TIMEOUT:?}"));
        let (seconds, skipped) = if is_local { (EXTENDED_SECONDS, SKIPPED) } else { (DURATION_SECONDS, 0) };
        match timeout(TIMEOUT, renew(&api, &node, known.take(), seconds)).await.unwrap_or(Err(late)) {
            Ok(lease) => {
                if std::mem::take(&mut failing) {
                    tracing::info!("the node's lease is renewed again");
                }
                backoff.reset();
                for beat in 0..=skipped {
                    sleep(interval).await;
                    is_local = is_sent();
                    if !is_local || beat == skipped || !is_stored(&api, &lease).await {
                        break;
                    }
                }
                known = Some(lease);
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

/// A kubelet that has lost the API must not count as healthy, so it reads where it would have written.
async fn is_stored(api: &Api<Lease>, lease: &Lease) -> bool {
    matches!(timeout(TIMEOUT, api.get(lease.name())).await, Ok(Ok(stored)) if stored.spec == lease.spec)
}

async fn renew(api: &Api<Lease>, node: &Node, known: Option<Lease>, seconds: i32) -> Result<Lease, Error> {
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
        lease_duration_seconds: Some(seconds),
        renew_time: Some(MicroTime(jiff::Timestamp::now())),
        ..LeaseSpec::default()
    };
    let lease = Lease { metadata, spec: Some(spec) };
    if exists { api.update(&lease).await } else { api.create(&lease).await }
}
