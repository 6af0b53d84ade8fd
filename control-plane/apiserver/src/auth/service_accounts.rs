//! Validates that a token's ServiceAccount and bound objects still exist.
//!
//! Upstream: `pkg/serviceaccount`.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::{Days, Utc};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::Bound;
use super::token::TokenError;
use super::tokens::{Binding, LEEWAY_SECONDS, Verified};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::request::Target;
use crate::resource::Registry;
use crate::storage::Stored;

const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";
/// How long a request waits for the label [`LAST_USED`] to be written.
const LABEL_TIMEOUT: Duration = Duration::from_secs(1);

/// The fields read from an object that a token is bound to.
#[derive(Deserialize)]
struct Referent {
    metadata: Metadata,
    #[serde(default)]
    data: SecretData,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    #[serde(default)]
    uid: String,
    deletion_timestamp: Option<String>,
}

#[derive(Default, Deserialize)]
struct SecretData {
    token: Option<String>,
}

impl Referent {
    /// Whether it is this object, and not past its deletionTimestamp by more than the leeway.
    fn is(&self, bound: &Bound) -> bool {
        let is_recent = |time: &str| {
            chrono::DateTime::parse_from_rfc3339(time)
                .is_ok_and(|time| time.timestamp() >= object::now() - LEEWAY_SECONDS)
        };
        self.metadata.uid == bound.uid && self.metadata.deletion_timestamp.as_deref().is_none_or(is_recent)
    }
}

pub(super) struct Validator {
    pub(super) registry: Arc<Registry>,
    /// Legacy tokens are looked up too; bound tokens always are.
    pub(super) lookup: bool,
}

impl Validator {
    pub(super) async fn validate(
        &self,
        listers: &dyn Listers,
        token: &str,
        verified: &Verified,
    ) -> Result<(), TokenError> {
        let Verified { namespace, account, binding, .. } = verified;
        let accounts = self.target("serviceaccounts", namespace, &account.name)?;
        let bound = match binding {
            Binding::Legacy { .. } if !self.lookup => return Ok(()),
            Binding::Legacy { secret } => {
                let is_live = |found: &Referent| found.metadata.deletion_timestamp.is_none();
                require(listers, &accounts, |found| is_live(found) && found.is(account)).await?;
                let holds_token = |found: &Referent| {
                    let stored = found.data.token.as_ref().and_then(|stored| STANDARD.decode(stored).ok());
                    stored.is_some_and(|stored| Sha256::digest(stored) == Sha256::digest(token))
                };
                let target = self.target("secrets", namespace, secret)?;
                let secret = require(listers, &target, |found| is_live(found) && holds_token(found)).await?;
                record_use(listers, &target, &secret).await;
                return match secret.label(INVALID_SINCE) {
                    None | Some("") => Ok(()),
                    Some(_) => Err(TokenError::MarkedInvalid(format!("{namespace}/{}", target.name))),
                };
            }
            Binding::Account => None,
            Binding::Pod(pod) => Some((self.target("pods", namespace, &pod.name)?, pod)),
            Binding::Secret(secret) => Some((self.target("secrets", namespace, &secret.name)?, secret)),
            Binding::Node(node) => Some((self.target("nodes", "", &node.name)?, node)),
        };
        require(listers, &accounts, |found| found.is(account)).await?;
        if let Some((target, bound)) = bound {
            require(listers, &target, |found| found.is(bound)).await?;
        }
        Ok(())
    }

    fn target(&self, plural: &str, namespace: &str, name: &str) -> Result<Target> {
        let resource = self.registry.get("", "v1", plural).ok_or_else(Error::unknown_resource)?;
        Ok(Target::new(resource, namespace, name))
    }
}

/// An object, if it is as the token needs it. This server's copy may lag behind the server that issued the token, so
/// only a consistent read rejects.
async fn require(
    listers: &dyn Listers,
    target: &Target,
    fits: impl Fn(&Referent) -> bool,
) -> Result<Stored, TokenError> {
    for stale in [true, false] {
        match listers.get(target, stale).await {
            Ok(found) if serde_json::from_slice(found.json()).is_ok_and(|found| fits(&found)) => {
                return Ok(found);
            }
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => {}
        }
    }
    Err(TokenError::Invalidated)
}

/// Labels a legacy token's Secret with the day of its use.
async fn record_use(listers: &dyn Listers, target: &Target, secret: &Stored) {
    let today = Utc::now().date_naive();
    // Another server's clock may be past midnight.
    let days = [today, today + Days::new(1)].map(|day| day.to_string());
    if days.iter().any(|day| secret.label(LAST_USED) == Some(day.as_str())) {
        return;
    }
    let label = Box::new(move |secret: &mut Value| {
        secret["metadata"]["labels"][LAST_USED] = days[0].clone().into();
        Ok(())
    });
    let written = tokio::time::timeout(LABEL_TIMEOUT, listers.client().update(target, label)).await;
    if !matches!(written, Ok(Ok(()))) {
        tracing::debug!(
            namespace = target.namespace,
            secret = target.name,
            "failed to record a legacy token's last use"
        );
    }
}
