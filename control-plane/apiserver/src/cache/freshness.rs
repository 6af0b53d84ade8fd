//! Waits until a cache shows all that the datastore has committed, for a controller that must not act on less.
//!
//! Upstream: `waitUntilFreshAndBlock` of the watch cache.

use std::time::Duration;

use tokio::time::Instant;

use super::{Cache, cacher};
use crate::error::{Error, Result};
use crate::storage::ContinueToken;

/// How long the storage watch has to report its progress. That of an old etcd never does.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

impl Cache {
    /// # Errors
    /// 504 if it still lags after some seconds; 404 if it has stopped. Datastore errors.
    pub(crate) async fn wait_until_current(&self) -> Result<()> {
        if self.is_terminated() {
            return Err(Error::unknown_resource());
        }
        let wanted = self.storage.revision().await?;
        self.wait_for_revision(1).await?;
        let began = Instant::now();
        while began.elapsed() < PROGRESS_TIMEOUT {
            if self.catch_up(wanted).await.is_some() {
                return Ok(());
            }
        }
        match self.matches_storage().await? {
            true => Ok(()),
            false => Err(Error::new(504, "Timeout", "the watch cache lags behind the datastore")),
        }
    }

    /// Whether no stored object is newer than the cache, and no cached one is deleted.
    pub(super) async fn matches_storage(&self) -> Result<bool> {
        let (revision, cached) = {
            let state = self.state.lock();
            (state.revision, state.objects.len() + state.unreadable.len())
        };
        let (mut next, mut stored) = (Some(ContinueToken { start: String::new(), revision: 0 }), 0);
        while let Some(position) = next {
            let page = self.storage.page(cacher::prefix(self), "", &position, cacher::PAGE_SIZE).await?;
            if page.pairs.iter().any(|kv| kv.mod_revision > revision) {
                return Ok(false);
            }
            (next, stored) = (page.next, stored + page.pairs.len());
        }
        Ok(stored == cached)
    }
}
