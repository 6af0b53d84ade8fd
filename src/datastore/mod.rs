//! `skiff datastore`: the command line of `skiff_store_tools::migrate`.

mod command;

use std::path::Path;

pub(crate) use command::{command, main};
use skiff_console::Progress;
use skiff_sql::endpoint::Endpoint;
use skiff_store_tools::migrate::{Location, Options, migrate};

/// Copies the data of a stopped member into an empty database, and verifies the copy.
///
/// # Errors
/// The database is left without a store that a server would open.
pub(crate) async fn fill_database(from: &Path, to: &Endpoint, scratch: &Path) -> Result<(), String> {
    let options = Options::new(Location::DataDir(from.to_owned()), Location::Database(to.clone()));
    let result = migrate(&options, scratch, &Progress::new()).await;
    result.map(drop).map_err(|error| error.without_flag().to_string())
}
