//! Authentication and authorization.
//!
//! * [`Authenticator`]: client certificates and bearer tokens, configured by [`AuthenticationConfig`].
//! * [`Authorizer`]: the Node authorizer, RBAC and webhooks, as an [`AuthorizationConfig`] chains them. A request
//!   that cannot be decided is denied.
//! * [`Tokens`]: issues and verifies ServiceAccount tokens.
//! * [`bootstrap`]: the bootstrap tokens with which new nodes join.
//! * [`kubeconfig`]: reads the kubeconfig of a token webhook, or of any other client.
//!
//! Upstream: `pkg/kubeapiserver`.

mod authenticate;
mod authorization_config;
mod authorization_webhook;
mod authorize;
pub mod bootstrap;
mod config;
mod external_signer;
mod http_client;
mod impersonation;
pub(crate) mod in_process;
mod jwt;
mod keys;
pub mod kubeconfig;
mod metrics;
mod node_authorizer;
mod oidc;
mod rbac;
mod rbac_index;
mod request_header;
mod service_accounts;
mod token;
mod token_file;
mod token_webhook;
mod tokens;
mod webhook_cache;
pub(crate) mod webhook_client;

pub use authenticate::{Authenticator, X509Identity};
pub(crate) use authenticate::{Review, remove_websocket_token};
pub use authorization_config::AuthorizationConfig;
pub use authorize::{Authorizer, AuthorizerAttributes};
pub use config::{AuthenticationConfig, AuthenticationConfigError};
pub(crate) use http_client::FetchError;
pub(crate) use impersonation::{impersonated, service_account_node};
pub use keys::ServiceKeys;
pub(crate) use node_authorizer::references;
pub(crate) use rbac_index::{Binding, RoleKind};
pub use request_header::FrontProxyName;
pub use tokens::{Bound, TokenRequest, Tokens};
pub(crate) use tokens::{MAX_SECONDS, MIN_SECONDS};

pub use crate::rbac::PolicyRule;
pub use crate::request::User;

#[doc(hidden)]
pub use self::{AuthorizerAttributes as Question, PolicyRule as Rule, X509Identity as Certified};
