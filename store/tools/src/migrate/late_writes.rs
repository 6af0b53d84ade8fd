//! What a source did while its copy was completed and compared.

use skiff_store::Result;
use skiff_store::mvcc::Mvcc;

/// Whether nothing but the end of leases came after a revision: keys that were attached to a
/// lease are gone, and so is the lease. The target has both, and ends them by itself.
pub(super) fn only_leases_ended(mvcc: &Mvcc, revision: i64) -> Result<bool> {
    let chronicle = mvcc.chronicle();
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
    fn an_ended_lease_is_no_write_and_everything_else_is() {
        let mvcc = Mvcc::open(Arc::new(MemEngine::new()), MvccConfig::default()).unwrap();
        let mut source = Source { mvcc, index: 0 };
        for id in [1, 2] {
            source.apply(Op::LeaseGrant(LeaseGrantRequest { ttl: 60, id }));
        }
        for (key, lease) in [("one", 1), ("other", 1), ("two", 2), ("free", 0)] {
            source.put(key, lease);
        }
        let switched = source.mvcc.revision();
        let only = |source: &Source, after: i64| only_leases_ended(&source.mvcc, after).unwrap();
        assert!(only(&source, switched));
        source.apply(Op::LeaseRevoke(LeaseRevoke { id: 1, ..Default::default() }));
        assert!(source.mvcc.revision() > switched && only(&source, switched));
        source.delete("two");
        assert!(!only(&source, switched), "its lease is still there: somebody has deleted it");
        let later = source.mvcc.revision();
        source.delete("free");
        assert!(!only(&source, later));
        let later = source.mvcc.revision();
        source.put("new", 0);
        assert!(!only(&source, later));
    }
}
