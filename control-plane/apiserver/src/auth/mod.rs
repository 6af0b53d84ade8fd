//! Who asks, and whether he may.
//!
//! * [`Authenticator`]: by a client certificate or a bearer token, as [`AuthenticationConfig`] sets it up.
//! * [`Authorizer`]: by the roles that are bound to him; nodes by what their pods use. What cannot be
//!   decided is refused.
//! * [`Tokens`]: makes and checks tokens of service accounts.
//! * [`bootstrap`]: tokens by which somebody new introduces himself.

mod authenticate;
mod authorize;
pub mod bootstrap;
mod config;
mod index;
mod jwt;
mod keys;
mod nodes;
mod oidc;
mod outbound;
mod rule;
mod service_accounts;
mod token;
mod token_file;
mod token_webhook;
mod tokens;
mod user;

pub use authenticate::{Authenticator, Certified};
pub(crate) use authenticate::{Review, impersonated};
pub use authorize::{Authorizer, Question};
pub use config::{AuthenticationConfig, AuthenticationConfigError};
pub use keys::ServiceKeys;
pub(crate) use nodes::uses_others;
pub use rule::Rule;
pub use tokens::{Bound, TokenRequest, Tokens};
pub(crate) use tokens::{MAX_SECONDS, MIN_SECONDS};
pub use user::User;
