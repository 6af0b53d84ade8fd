//! The addresses of the running API servers: one key each, attached to a datastore lease. Upstream rewrites its key
//! every ten seconds; keeping one lease alive takes no revision.
//!
//! Upstream: `storageLeases` in `pkg/controlplane/reconcilers`.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use skiff_store_api::StoreExt;
use skiff_store_api::pb::etcdserverpb as pb;
use skiff_store_api::watch::WatchSpec;

use super::{Storage, Watch, prefix_end};
use crate::error::Result;

/// A key ends with its lease's ID, since servers behind one load balancer advertise the same address.
const PREFIX: &str = "/skiff/masterleases/";
/// Upstream's `DefaultEndpointReconcilerTTL`.
const TTL_SECONDS: i64 = 15;
/// The most servers that are read.
const MAX_SERVERS: i64 = 1000;

impl Storage {
    /// Keeps the lease of a server alive, or grants a new one in place of one that has expired. Returns its ID.
    pub(crate) async fn renew_master_lease(&self, held: Option<i64>, server: SocketAddr) -> Result<i64> {
        if let Some(id) = held
            && self
                .store
                .lease_keep_alive(pb::LeaseKeepAliveRequest { id })
                .await
                .is_ok_and(|kept| kept.ttl > 0)
        {
            return Ok(id);
        }
        let lease = self.lease(TTL_SECONDS).await?;
        let (key, value) = (format!("{PREFIX}{lease:016x}").into(), server.to_string().into());
        self.store.put(pb::PutRequest { key, value, lease, ..Default::default() }).await?;
        Ok(lease)
    }

    pub(crate) async fn revoke_master_lease(&self, id: i64) -> Result<()> {
        self.store.lease_revoke(pb::LeaseRevokeRequest { id }).await?;
        Ok(())
    }

    /// The servers that hold a lease.
    pub(crate) async fn master_leases(&self) -> Result<BTreeSet<SocketAddr>> {
        let (key, range_end) = (PREFIX.into(), prefix_end(PREFIX));
        let request = pb::RangeRequest { key, range_end, limit: MAX_SERVERS, ..Default::default() };
        let leases = self.store.range(request).await?.kvs;
        Ok(leases.iter().filter_map(|lease| str::from_utf8(&lease.value).ok()?.parse().ok()).collect())
    }

    /// Reports the servers that come and go from now on.
    pub(crate) fn watch_master_leases(&self) -> Watch {
        self.watch(WatchSpec { key: PREFIX.into(), range_end: prefix_end(PREFIX), ..WatchSpec::default() })
    }
}
