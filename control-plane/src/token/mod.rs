//! Join tokens and the other cluster secrets. K3s: `pkg/clientaccess/token.go`.
//!
//! * [`secrets`]: the server token and the optional agent token, shared through the datastore.
//! * [`bootstrap`]: expiring bootstrap tokens.
//! * [`encryption`]: the keys for encryption at rest.
//! * [`random`]: generates them.

pub mod bootstrap;
pub mod encryption;
pub mod random;
pub mod secrets;

pub use bootstrap::BootstrapToken;
pub use encryption::Encryption;
pub use secrets::{Secrets, SharedSecrets};

use skiff_token::{Bootstrap, CaHash, Credentials, Password, Token};

use crate::files;
use crate::layout::Layout;

/// The user whose password lets a server join.
pub const SERVER_USER: &str = "server";
/// The user whose password lets an agent join.
pub const NODE_USER: &str = "node";

/// The full format of a token, whose CA hash pins the servers' identity.
#[must_use]
pub fn full(hash: &CaHash, user: &str, password: &str) -> String {
    format!("K10{hash}::{user}:{password}")
}

/// The full format of a bootstrap token.
#[must_use]
pub fn full_bootstrap(hash: &CaHash, token: &str) -> String {
    format!("K10{hash}::{token}")
}

/// The secret part of a token.
#[must_use]
pub fn password_of(token: &Token) -> String {
    match &token.credentials {
        Credentials::Password(Password { password, .. }) => password.clone(),
        Credentials::Bootstrap(Bootstrap { id, secret }) => format!("{id}.{secret}"),
    }
}

/// The token that an earlier start saved in `server/token`, if any.
///
/// # Errors
/// The file is unreadable or does not contain a token.
pub fn saved(layout: &Layout) -> Result<Option<Token>, String> {
    let path = layout.token();
    let Some(text) = files::read_line(&path)? else { return Ok(None) };
    text.parse().map(Some).map_err(|e| format!("{}: {e}", path.display()))
}
