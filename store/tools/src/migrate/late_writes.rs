//! Detects writes to the source during the switchover.

use skiff_store::Result;
use skiff_store::mvcc::Mvcc;

/// Whether the only changes after a revision are lease expirations: deleted keys whose lease is gone too.
/// The target has the same keys and leases, and expires them itself.
pub(super) fn only_leases_expired(mvcc: &Mvcc, revision: i64) -> Result<bool> {
    let chronicle = mvcc.export_view();
    let mut only = true;
    chronicle.since(revision, &mut |version| {
        let before = match version.deleted {
            true => chronicle.before(&version.kv.key, version.kv.mod_revision)?,
            false => None,
        };
        only &= before.is_some_and(|(before, _)| before.lease != 0 && mvcc.lease(before.lease).is_none());
        Ok(())
    })?;
    Ok(only)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use skiff_store::engine::mem::MemEngine;
    use skiff_store::mvcc::{Entry, MvccConfig};
    use skiff_store::pb::etcdserverpb::{DeleteRangeRequest, LeaseGrantRequest, PutRequest};
    use skiff_store::pb::skiff::v1::command::Op;
    use skiff_store::pb::skiff::v1::{Command, LeaseRevoke};

    use super::*;

    struct Source {
        mvcc: Arc<Mvcc>,
        index: u64,
    }

    impl Source {
        fn apply(&mut self, op: Op) {
            self.index += 1;
            let commands = vec![Command::from(op)];
            let entry = Entry { term: 1, index: self.index, position: self.mvcc.position(), commands };
            self.mvcc.apply(&[entry]).unwrap();
        }

        fn put(&mut self, key: &'static str, lease: i64) {
            self.apply(Op::Put(PutRequest {
                key: key.into(),
                value: "v".into(),
                lease,
                ..Default::default()
            }));
        }

        fn delete(&mut self, key: &'static str) {
            self.apply(Op::DeleteRange(DeleteRangeRequest { key: key.into(), ..Default::default() }));
        }
    }

    #[test]
    fn only_lease_expiry_is_not_a_late_write() {
        let mvcc = Mvcc::open(Arc::new(MemEngine::new()), MvccConfig::default()).unwrap();
        let mut source = Source { mvcc, index: 0 };
        for id in [1, 2] {
            source.apply(Op::LeaseGrant(LeaseGrantRequest { ttl: 60, id }));
        }
        for (key, lease) in [("one", 1), ("other", 1), ("two", 2), ("free", 0)] {
            source.put(key, lease);
        }
        let switched = source.mvcc.revision();
        let only = |source: &Source, after: i64| only_leases_expired(&source.mvcc, after).unwrap();
        assert!(only(&source, switched));
        source.apply(Op::LeaseRevoke(LeaseRevoke { id: 1, ..Default::default() }));
        assert!(source.mvcc.revision() > switched && only(&source, switched));
        source.delete("two");
        assert!(!only(&source, switched), "the lease still exists, so a client deleted the key");
        let later = source.mvcc.revision();
        source.delete("free");
        assert!(!only(&source, later));
        let later = source.mvcc.revision();
        source.put("new", 0);
        assert!(!only(&source, later));
    }
}
