//! Image references, and the credentials for their registries. Upstream: `pkg/credentialprovider`.

pub(crate) mod credentials;
pub(crate) mod provider;
pub(crate) mod reference;
