//! Deletes expired bootstrap tokens (tokencleaner), and signs the `cluster-info` ConfigMap with the others
//! (bootstrapsigner).
//!
//! Upstream: `pkg/controller/bootstrap`.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch, delete_options};
use skiff_kube::core::{ConfigMap, Secret};
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, WatchEvent, now_seconds};
use skiff_kubeapis::bootstrap_token::{self, BootstrapToken};

use crate::manager::{ControllerContext, ControllerName};

/// The key in `cluster-info` whose value is signed.
const KUBECONFIG_KEY: &str = "kubeconfig";
/// With a token ID, the key of a signature.
const SIGNATURE_PREFIX: &str = "jws-kubeconfig-";

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    context.spawn(ControllerName::TokenCleaner, TokenCleaner { secrets: context.lister()? });
    context.spawn(
        ControllerName::BootstrapSigner,
        BootstrapSigner { secrets: context.lister()?, config_maps: context.lister()? },
    );
    Ok(())
}

fn is_token(secrets: &Lister<Secret>, secret: &Cached<Secret>) -> bool {
    secret.namespace() == bootstrap_token::NAMESPACE
        && secrets.secret_type(secret) == bootstrap_token::SECRET_TYPE
}

fn is_token_event(secrets: &Lister<Secret>, event: &WatchEvent<Secret>) -> bool {
    event.objects().any(|secret| is_token(secrets, secret))
}

struct TokenCleaner {
    secrets: Lister<Secret>,
}

#[async_trait]
impl Controller for TokenCleaner {
    fn name(&self) -> &'static str {
        "token-cleaner-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.secrets
                .watch(|event| if is_token_event(&self.secrets, event) { event.keys() } else { Vec::new() }),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(secret) = self.secrets.get_decoded(key)? else { return Ok(None) };
        let Some(expiration) = bootstrap_token::expiration(&secret) else { return Ok(None) };
        match u64::try_from(expiration - now_seconds()) {
            Ok(left) if left > 0 => Ok(Some(Duration::from_secs(left))),
            _ => context.delete(&self.secrets, key, &delete_options(secret.uid())).await.map(|()| None),
        }
    }
}

struct BootstrapSigner {
    secrets: Lister<Secret>,
    config_maps: Lister<ConfigMap>,
}

fn cluster_info() -> ObjectKey {
    ObjectKey::new("kube-public", "cluster-info")
}

impl BootstrapSigner {
    /// The valid, unexpired tokens that are for signing.
    fn signing_tokens(&self) -> Vec<BootstrapToken> {
        let (secrets, now) = (self.secrets.list(bootstrap_token::NAMESPACE), now_seconds());
        // The token cleaner logs a Secret that cannot be decoded.
        let secrets = secrets.iter().filter(|secret| is_token(&self.secrets, secret));
        let tokens = secrets.filter_map(|secret| BootstrapToken::for_signing(&secret.decode().ok()?));
        tokens.filter(|token| !token.is_expired(now)).collect()
    }
}

/// Replaces the signatures in the data of `cluster-info`.
fn sign(data: &mut BTreeMap<String, String>, tokens: &[BootstrapToken]) {
    data.retain(|key, _| !key.starts_with(SIGNATURE_PREFIX));
    if let Some(kubeconfig) = data.get(KUBECONFIG_KEY).cloned() {
        data.extend(
            tokens.iter().map(|token| (format!("{SIGNATURE_PREFIX}{}", token.id), token.sign(&kubeconfig))),
        );
    }
}

#[async_trait]
impl Controller for BootstrapSigner {
    fn name(&self) -> &'static str {
        "bootstrap-signer-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.secrets
                .watch(|event| Vec::from_iter(is_token_event(&self.secrets, event).then(cluster_info))),
            self.config_maps
                .watch(|event| event.keys().into_iter().filter(|key| *key == cluster_info()).collect()),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(config_map) = self.config_maps.get_decoded(key)? else { return Ok(None) };
        let tokens = self.signing_tokens();
        let change = |config_map: &mut ConfigMap| {
            if let Some(data) = &mut config_map.data {
                sign(data, &tokens);
            }
            Ok(())
        };
        context.modify(&self.config_maps, &config_map, change).await.map(|_| None)
    }
}
