//! The secrets that servers and nodes join with.
//!
//! * [`secrets`]: the two that last: the servers' and, if it is another one, the
//!   agents'. The servers share them through the datastore.
//! * [`bootstrap`]: those that are given out for a while.
//! * [`encryption`]: the keys of what is encrypted in the datastore.
//! * [`random`]: makes them.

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

/// The full form of a token: whoever holds it talks to the servers of these CAs only.
#[must_use]
pub fn full(hash: &CaHash, user: &str, password: &str) -> String {
    format!("K10{hash}::{user}:{password}")
}

/// The same of a bootstrap token.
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
