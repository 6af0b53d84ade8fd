//! What a takeover gets from the binary.

use std::path::PathBuf;

use skiff_flags::Settings;
use skiff_flags::flag::Table;
use skiff_token::Token;

/// The flags of `skiff takeover` that name its source and target. It has secrets, and so no `Debug`.
#[derive(Default)]
#[non_exhaustive]
pub struct Options {
    /// K3s's data directory, the URL of its database, or a snapshot.
    pub from: Option<String>,
    /// K3s's server token.
    pub token: Option<String>,
    /// A file with that token.
    pub token_file: Option<PathBuf>,
    /// K3s's config file.
    pub k3s_config: Option<PathBuf>,
    /// K3s's systemd unit.
    pub k3s_unit: Option<PathBuf>,
    /// Skiff's data directory, as an absolute path.
    pub data_dir: PathBuf,
    /// Skiff's config file, as an absolute path.
    pub config: PathBuf,
    /// Skiff's SQL database.
    pub datastore_endpoint: Option<String>,
    /// The server to join.
    pub server: Option<String>,
    /// Overrides of K3s's settings, as `KEY=VALUE`.
    pub set: Vec<String>,
    /// The directory for temporary copies.
    pub scratch_dir: Option<PathBuf>,
}

/// How `skiff server` and `skiff agent` read their settings, which are K3s's too.
pub struct Commands {
    /// The server's flags.
    pub server: &'static Table,
    /// The agent's flags.
    pub agent: &'static Table,
    /// The token that the settings of either name, if it is readable.
    pub token: fn(&Settings) -> Option<Token>,
}
