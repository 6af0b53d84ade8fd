//! What agents and servers share for joining: the join token, the CA hash that it pins, and the names of routes
//! and headers. Opens no socket and reads no file. Upstream: K3s's `pkg/clientaccess`.
//!
//! Only a server can check whether a token is valid or expired.

mod bundle;
mod credentials;
mod hash;
mod token;
pub mod wire;

pub use bundle::{BundleError, CaBundle};
pub use credentials::{Bootstrap, Credentials, Password};
pub use hash::CaHash;
pub use skiff_tls::AnyCertificate;
pub use token::{Token, TokenError};
