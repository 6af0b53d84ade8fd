//! The node's part of local-path: creates and deletes the directories of volumes.
//!
//! The node records each directory before it creates it, outside all volumes, and deletes only what it has a record
//! of. Symbolic links are resolved in the base that the administrator configured, and never below it.
//!
//! Upstream: the helper pod of rancher/local-path-provisioner.

pub mod api;
mod create;
mod delete;
mod directory;
mod error;
mod inspect;
mod keep;
mod mounts;
mod records;
mod sweep;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::api::{Operation, Request, Response};
use crate::error::Error;
use crate::records::Records;
pub use crate::sweep::Sweeper;

/// How many operations run at a time; more wait.
const MAX_OPERATIONS: usize = 32;
/// The length of a UID.
const UID_LENGTH: usize = 36;

/// The local-path volumes of a node.
pub struct Volumes {
    records: Records,
    /// Held while records are compared or parents change, but not while the content of a volume is deleted.
    layout: Mutex<()>,
    /// The volumes with an operation under way.
    busy: Mutex<HashSet<String>>,
    slots: Arc<Semaphore>,
    /// False spares a sweep the reading of all records.
    may_have_kept: AtomicBool,
    /// By kept volume: the Unix time at which a server last found it deleted. A restart forgets it.
    confirmed: Mutex<HashMap<String, u64>>,
    /// Held by a sweep, so that a hung filesystem blocks only one thread.
    sweeping: Arc<tokio::sync::Mutex<()>>,
}

/// Marks a volume as busy until it is dropped.
struct Busy<'a>(&'a Volumes, &'a str);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.busy.lock().remove(self.1);
    }
}

impl Volumes {
    /// With its records in a directory, which is created with the first volume.
    pub fn new(records: PathBuf) -> Arc<Volumes> {
        Arc::new(Volumes {
            records: Records(records),
            layout: Mutex::default(),
            busy: Mutex::default(),
            slots: Arc::new(Semaphore::new(MAX_OPERATIONS)),
            may_have_kept: AtomicBool::new(true),
            confirmed: Mutex::default(),
            sweeping: Arc::default(),
        })
    }

    /// Carries out a request. Once it has begun, it runs to its end even if the future is dropped.
    pub async fn handle(self: &Arc<Self>, request: Request) -> Response {
        let (slot, volumes) = (self.slots.clone().acquire_owned().await, self.clone());
        let run = move || {
            let _slot = slot;
            volumes.run(&request).unwrap_or_else(|error| Response::Failed(error.to_string()))
        };
        tokio::task::spawn_blocking(run).await.unwrap_or_else(|error| Response::Failed(error.to_string()))
    }

    fn mark_busy<'a>(&'a self, volume: &'a str) -> Result<Busy<'a>, Error> {
        let was_idle = self.busy.lock().insert(volume.to_owned());
        if was_idle { Ok(Busy(self, volume)) } else { Err(Error::Busy) }
    }

    fn run(&self, Request { volume, operation }: &Request) -> Result<Response, Error> {
        let is_uid = |uid: &str| {
            uid.len() == UID_LENGTH && uid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        };
        // These share the empty name, so that a hung filesystem blocks only one of them.
        let is_inspection = volume.is_empty()
            && matches!(
                operation,
                Operation::List
                    | Operation::Exists { .. }
                    | Operation::ListKept { .. }
                    | Operation::ConfirmDeleted { .. }
            );
        if !is_inspection && !volume.strip_prefix("pvc-").is_some_and(is_uid) {
            return Err(Error::VolumeName(volume.clone()));
        }
        let _busy = self.mark_busy(volume)?;
        match operation {
            Operation::Create { base, directory, .. } => self.create(volume, base, directory),
            Operation::Abort => self.abort(volume).map(|()| Response::Done),
            Operation::Expand { .. } => Ok(Response::Done),
            Operation::Delete { path, adopt } => self.delete(volume, path, *adopt, 0),
            Operation::Keep { path, adopt, seconds } => self.delete(volume, path, *adopt, *seconds),
            Operation::Undelete { path, dry_run } => self.undelete(volume, path, *dry_run),
            Operation::ListKept { cluster } => self.list_kept(cluster),
            Operation::ConfirmDeleted { volumes, at } => self.confirm_deleted(volumes, *at),
            Operation::List => self.list(),
            Operation::Exists { path } => inspect::exists(&api::clean_base(path)?).map(Response::Exists),
        }
    }
}
