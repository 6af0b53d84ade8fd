//! Data directories of etcd, which have `member/wal` as ours do and cannot be opened.

use std::path::Path;

use skiff_store::error::{Error, Result};

/// Refuses a data directory that etcd wrote, and says how to move its data. Changes nothing.
///
/// # Errors
/// Where `member/snap/db` is there, and no metadata of ours.
pub fn refuse_etcd_data_dir(data_dir: &Path) -> Result<()> {
    let member = data_dir.join("member");
    let database = member.join("snap").join("db");
    if !database.is_file() || member.join("metadata").exists() {
        return Ok(());
    }
    Err(Error::Other(format!(
        "{} is a data directory of etcd, whose files Skiff does not open. To move its data, run `etcdctl snapshot \
         save FILE` against that etcd, then `skiff etcd util snapshot restore FILE --data-dir NEW_DIR`; if it is \
         stopped, give {} as FILE, with --skip-hash-check. For `skiff server`, restore the saved FILE with \
         --cluster-reset --cluster-reset-restore-path FILE",
        data_dir.display(),
        database.display(),
    )))
}
