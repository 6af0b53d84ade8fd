//! What every store must do. Left out is what a client cannot have: users with the
//! hashes of their passwords, numbers of the status that are never a moment old, and
//! transactions that the API refuses before a store sees them
//! (`failures_change_nothing` writes a key twice). Hashes are `skiff etcd`'s own.

use skiff_remote::Options;
use skiff_store::conformance::Subject;
use skiff_test_support::{Member, Program, Scratch};

use super::{connect, good};

/// A new server and the store behind it.
async fn subject(program: Program) -> Subject {
    let scratch = Scratch::new("remote");
    let member = good(Member::single(program, scratch.path()).await);
    let store = connect(&member.address(), Options::default());
    Subject::new(store).keep((member, scratch))
}

macro_rules! cases {
    ([$make:expr] maintenance { $($more:ident)* }) => {
        skiff_store::conformance_tests! {
            [$make]
            kv { empty_store versions binary_keys put_prev_kv put_ignore delete_range concurrent_writes }
            range { bounds limit_and_count sorts revision_filters streamed streamed_state }
            history { old_revisions compaction compaction_of_everything }
            txn { compares range_compares branches one_revision options_inside nested race_to_create }
            lease { grants unknown attachment revokes time_left keep_alive expiry }
            watch { from_now from_the_past from_the_future from_compacted deletion_at_the_compacted_revision atomic whole_revisions contents filters ranges under_load slow_consumer }
            maintenance { no_space defragment $($more)* }
            snapshot { whole several }
        }
    };
}

mod etcd {
    use super::*;
    cases! { [|| subject(Program::oracle())] maintenance {} }
}

mod skiff {
    use super::*;
    cases! { [|| subject(crate::remote::skiff())] maintenance { hash_kv hash_kv_compacted } }
}
