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
mod impersonation;
mod index;
mod jwt;
mod keys;
mod nodes;
mod oidc;
mod outbound;
mod rbac;
mod service_accounts;
mod token;
mod token_file;
mod token_webhook;
mod tokens;

pub(crate) use authenticate::Review;
pub use authenticate::{Authenticator, Certified};
pub use authorize::{Authorizer, Question};
pub use config::{AuthenticationConfig, AuthenticationConfigError};
pub(crate) use impersonation::impersonated;
pub(crate) use index::{Binding, RoleKind};
pub use keys::ServiceKeys;
pub(crate) use nodes::references;
pub use tokens::{Bound, TokenRequest, Tokens};
pub(crate) use tokens::{MAX_SECONDS, MIN_SECONDS};

pub use crate::rbac::Rule;
pub use crate::request::User;
