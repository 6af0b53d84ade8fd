//! The epoch that a reset begins. It is chosen at the reset: one that was abandoned and never started must not outrank
//! a later one on the day that its machine boots.

use ring::hmac;
use serde::{Deserialize, Serialize};
use skiff_sql::endpoint::Endpoint;

use super::guard::known_servers;
use super::held::{Held, PendingReset};
use super::record::Found;
use super::statement::{Answer, Keys, Statement, distinct, exchange_all, parse_all};
use super::{ClusterIdentity, EMBEDDED, epoch_after, generate_id, location};
use crate::bootstrap::Bundle;
use crate::cluster_history;
use crate::join::ServerUrl;
use crate::layout::Layout;
use crate::pki::Ca;
use crate::records::Records;
use crate::reset::ResetPolicy;

/// What the data directory holds once the reset is done.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct NextEpoch(Held);

impl NextEpoch {
    /// Chooses it for the data in `records`. With `new_id`, that becomes a separate cluster.
    pub(crate) async fn plan(
        layout: &Layout,
        records: &Records,
        datastore: Option<&Endpoint>,
        ResetPolicy { new_id, vip, .. }: &ResetPolicy,
    ) -> Result<NextEpoch, String> {
        let found = Found::read(records).await.map_err(|error| error.to_string())?;
        // A damaged file must not prevent a restore.
        let before = Held::read(layout).ok().flatten();
        // Another distribution's data gets this server's CAs, and so becomes its cluster.
        let source = found.identity.as_ref().filter(|_| !found.is_empty);
        let id = match source.or(before.as_ref().map(|held| &held.identity)) {
            Some(identity) if !new_id => identity.id.clone(),
            _ => generate_id()?,
        };
        let epoch = epoch_after(before.iter().map(Held::latest_epoch).chain([found.epoch()]));
        let mut servers = Vec::new();
        if !new_id {
            servers = known_servers(layout, records).await;
            servers.extend(vip.clone());
            servers.extend(parse_all(found.former_servers()));
            let successor = before.and_then(|held| held.successor).map(|successor| successor.url);
            servers.extend(parse_all(successor.as_slice()));
        }
        let former_servers = distinct(servers).iter().map(ToString::to_string).collect();
        let mut held = Held::new(ClusterIdentity { id, epoch }, location(datastore), 0, 0);
        held.reset = Some(PendingReset { source: found.identity, former_servers, may_be_copy: false });
        Ok(NextEpoch(held))
    }

    pub(crate) fn identity(&self) -> &ClusterIdentity {
        &self.0.identity
    }

    /// A warning for a reset without a snapshot, if the cluster is known to have continued without the local member.
    pub(crate) fn outdated_member(layout: &Layout) -> Option<String> {
        let held = Held::read(layout).ok()??;
        let later = held.successor.map_or(held.location, |successor| successor.url);
        (later != EMBEDDED).then(|| {
            format!("the cluster has continued at {later}, and this data lacks what was written there")
        })
    }

    /// Refuses a reset of one of the cluster's servers while the others run: they would stop for this older data. On
    /// any other machine it is a test or a move, which the first start decides; that returns a warning.
    pub(crate) async fn check_not_running(
        &mut self,
        layout: &Layout,
        bundle: Option<&Bundle>,
    ) -> Result<Option<String>, String> {
        let Some(server) = running_server(&self.0, layout, bundle).await? else { return Ok(None) };
        let is_server = match Held::read(layout).ok().flatten() {
            Some(held) => held.identity.id == self.identity().id && !held.may_be_copy(),
            None => layout.has_member() || layout.token().exists(),
        };
        match self.0.reset.as_mut().filter(|_| !is_server) {
            Some(reset) => {
                reset.may_be_copy = true;
                Ok(Some(format!(
                    "the cluster is still running at {server}. To replace it, stop all of its servers before you start \
                     this one. Otherwise this one starts as a separate copy with an ID of its own"
                )))
            }
            None => Err(format!(
                "the cluster is still running at {server}: stop all of its servers first, or join it (--server) if it \
                 is healthy. To make a separate copy of it, add --cluster-reset-new-id"
            )),
        }
    }

    /// Writes it to the data directory. Idempotent.
    pub(crate) fn install(&self, layout: &Layout) -> Result<(), String> {
        self.0.write(layout)
    }
}

/// At the first start after a restore beside the running cluster: the identity of a separate cluster, if that still runs.
pub(super) async fn separate(mut held: Held, layout: &Layout) -> Result<Option<Held>, String> {
    let Some(server) = running_server(&held, layout, None).await? else { return Ok(None) };
    held.identity.id = generate_id()?;
    held.reset = held.reset.map(|reset| PendingReset { source: reset.source, ..PendingReset::default() });
    tracing::warn!(
        "the restored cluster is still running at {server}, so this server is a separate copy of it, which its nodes \
         do not follow. To replace it, stop all of its servers and restore again"
    );
    Ok(Some(held))
}

/// A server of the cluster that a pending reset continues. One without a quorum does not respond.
async fn running_server(
    held: &Held,
    layout: &Layout,
    bundle: Option<&Bundle>,
) -> Result<Option<ServerUrl>, String> {
    let servers = held.reset.as_ref().map(|reset| parse_all(&reset.former_servers)).unwrap_or_default();
    let name = format!("{}.key", Ca::Server.path());
    let restored = bundle.and_then(|bundle| bundle.files().ok()?.remove(&name));
    let keys = [restored, crate::files::read(&layout.tls().join(&name))?];
    for Answer { server, statement } in exchange_all(servers, &Keys::default(), None).await {
        let mut is_same = false;
        match statement {
            // A later epoch has begun on the restored database, or else stops this one.
            Some((Statement { identity, .. }, _)) => {
                is_same = identity.id == held.identity.id
                    && (!held.may_be_copy() || identity.epoch < held.identity.epoch);
            }
            None => {
                for key in keys.iter().flatten() {
                    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
                    is_same |= cluster_history::fetch_with(&server, &key).await.is_some();
                }
            }
        }
        if is_same {
            return Ok(Some(server));
        }
    }
    Ok(None)
}
