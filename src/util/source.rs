//! Locks the data directory of a stopped member, for `skiff server --cluster-reset`.

use std::path::Path;

use skiff_store_tools::etcdutl::lock_stopped_member;

use crate::process::DirLock;

/// [`lock_stopped_member`], with the error as a message.
pub(crate) fn lock(dir: &Path) -> Result<Option<DirLock>, String> {
    lock_stopped_member(dir).map_err(|error| error.to_string())
}
