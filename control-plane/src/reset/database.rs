//! Restores into an external SQL datastore.

use std::path::Path;

use skiff_sql::db::{self, PoolOptions};
use skiff_sql::endpoint::Endpoint;
use skiff_sql::transfer::Replacement;
use skiff_store::scratch::Scratch;

use super::error::Error;
use super::{COPY, OLD_DATA_PREFIX, free_name};
use crate::files;
use crate::identity::ClusterIdentity;
use crate::layout::Layout;

/// Checks that the datastore is a database, and that its server accepts this account. Returns the cluster in it, if
/// other machines may use that.
pub(super) async fn check(datastore: &Endpoint) -> Result<Option<ClusterIdentity>, Error> {
    match datastore {
        Endpoint::Etcd(_) => Err(Error::ExternalEtcd),
        Endpoint::Sqlite(_) => Ok(None),
        Endpoint::Postgres(_) | Endpoint::Mysql(_) => {
            let options = PoolOptions { max_idle: 0, ..PoolOptions::default() };
            let failed = |error| Error::Database { endpoint: datastore.to_string(), source: Box::new(error) };
            let db = db::connect(datastore, &options).await.map_err(failed)?;
            let cluster = ClusterIdentity::in_database(db.as_ref()).await;
            db.close().await;
            Ok(cluster)
        }
    }
}

/// Copies a member's data into new tables and swaps them in. Returns where the old tables are.
///
/// # Errors
/// A database operation failed; the old tables are still in place.
pub(super) async fn replace(
    layout: &Layout,
    datastore: &Endpoint,
    member: &Path,
    fill_database: impl AsyncFnOnce(&Path, &Endpoint, &Path) -> Result<(), String>,
) -> Result<String, String> {
    let scratch = Scratch::new(layout.db().join(COPY));
    files::make_dir(scratch.path())?;
    let unchanged = |problem: String| format!("{datastore}: {problem}. Nothing was changed");
    let replacement = Replacement::begin(datastore).await.map_err(|error| unchanged(error.to_string()))?;
    fill_database(member, replacement.endpoint(), scratch.path()).await.map_err(unchanged)?;
    replacement
        .finish(&free_name(layout, OLD_DATA_PREFIX))
        .await
        .map_err(|error| unchanged(error.to_string()))
}
