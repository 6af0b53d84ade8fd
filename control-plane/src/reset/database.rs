//! The new data becomes that of the servers' database.

use std::path::Path;

use skiff_sql::endpoint::Endpoint;
use skiff_sql::transfer::Replacement;
use skiff_store::scratch::Scratch;

use super::{COPY, free_name};
use crate::files;
use crate::layout::Layout;

/// Writes what a member holds beside the store of a database, and puts it in its place. Returns where the old
/// tables are.
///
/// # Errors
/// A sentence; the old tables are in place.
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
    replacement.finish(&free_name(layout)).await.map_err(|error| unchanged(error.to_string()))
}
