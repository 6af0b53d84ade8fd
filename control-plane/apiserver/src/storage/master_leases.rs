//! The addresses of the running API servers: one key each, attached to a datastore lease. Upstream rewrites its key
//! every ten seconds; keeping one lease alive takes no revision.
//!
//! Upstream: `storageLeases` in `pkg/controlplane/reconcilers`.

use std::net::SocketAddr;

use skiff_store_api::StoreExt;
use skiff_store_api::pb::etcdserverpb as pb;
use skiff_store_api::watch::WatchSpec;

use super::{Storage, Watch, prefix_end};
use crate::error::Result;

/// A key has its lease's ID, since servers behind one load balancer advertise the same address.
const PREFIX: &str = "/skiff/masterleases/";
/// Ends the key of a server that renews every second while it has peers. Earlier releases renew every five, and read
/// only the values.
const MONITORED_SUFFIX: &str = ".v2";
/// Upstream's `DefaultEndpointReconcilerTTL`.
const TTL_SECONDS: i64 = 15;
/// The most servers that are read.
const MAX_SERVERS: i64 = 1000;

/// The lease of one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MasterLease {
    pub(crate) id: i64,
    pub(crate) server: SocketAddr,
    /// Whether it is renewed so often that its peers may revoke it before it expires.
    pub(crate) is_monitored: bool,
}

impl Storage {
    /// Returns whether the lease still exists.
    pub(crate) async fn renew_master_lease(&self, id: i64) -> Result<bool> {
        Ok(self.store.lease_keep_alive(pb::LeaseKeepAliveRequest { id }).await?.ttl > 0)
    }

    /// The seconds, rounded up, that a lease has used of its TTL; `None` if it is gone. A new Raft leader extends all
    /// leases beyond their TTL, which makes this negative.
    pub(crate) async fn master_lease_age(&self, id: i64) -> Result<Option<i64>> {
        let lease = self.store.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await?;
        Ok((lease.ttl >= 0).then(|| lease.granted_ttl.saturating_sub(lease.ttl)))
    }

    /// Returns the ID of a new lease for a server.
    pub(crate) async fn grant_master_lease(&self, server: SocketAddr) -> Result<i64> {
        let lease = self.lease(TTL_SECONDS).await?;
        let (key, value) =
            (format!("{PREFIX}{lease:016x}{MONITORED_SUFFIX}").into(), server.to_string().into());
        self.store.put(pb::PutRequest { key, value, lease, ..Default::default() }).await?;
        Ok(lease)
    }

    pub(crate) async fn revoke_master_lease(&self, id: i64) -> Result<()> {
        self.store.lease_revoke(pb::LeaseRevokeRequest { id }).await?;
        Ok(())
    }

    pub(crate) async fn master_leases(&self) -> Result<Vec<MasterLease>> {
        let (key, range_end) = (PREFIX.into(), prefix_end(PREFIX));
        let request = pb::RangeRequest { key, range_end, limit: MAX_SERVERS, ..Default::default() };
        let leases = self.store.range(request).await?.kvs;
        let leases = leases.iter().filter_map(|kv| {
            let server = str::from_utf8(&kv.value).ok()?.parse().ok()?;
            Some(MasterLease {
                id: kv.lease,
                server,
                is_monitored: kv.key.ends_with(MONITORED_SUFFIX.as_bytes()),
            })
        });
        Ok(leases.collect())
    }

    /// Reports the servers that come and go from now on.
    pub(crate) fn watch_master_leases(&self) -> Watch {
        self.watch(WatchSpec { key: PREFIX.into(), range_end: prefix_end(PREFIX), ..WatchSpec::default() })
    }
}
