//! Bootstrap tokens: those that have ended go, and the others sign what is told of the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use serde_json::Value;
use skiff_apiserver::Client;
use skiff_apiserver::auth::bootstrap::{self, BootstrapToken};
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::object;

use crate::controller::{Controller, itself, sides};
use crate::key::Key;
use crate::lister::Lister;
use crate::work::{Work, exactly, uid};

/// What is told of the cluster: a config map that anybody may read.
const TOLD: (&str, &str) = ("kube-public", "cluster-info");
/// The field that is signed, and what the names of the signatures begin with.
const SIGNED: &str = "kubeconfig";
const SIGNATURE: &str = "jws-kubeconfig-";

fn is_token(secrets: &Lister, change: &Change) -> bool {
    sides(change).any(|side| {
        side.namespace() == bootstrap::NAMESPACE && secrets.field(side, "type") == bootstrap::KIND
    })
}

/// Removes tokens that have ended.
pub(crate) struct Cleaner {
    secrets: Lister,
}

impl Cleaner {
    pub(crate) fn new(client: &Client) -> Result<Cleaner> {
        Ok(Cleaner { secrets: Lister::new(client, "", "secrets")? })
    }
}

#[async_trait]
impl Controller for Cleaner {
    fn name(&self) -> &'static str {
        "token-cleaner-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.secrets]
    }

    fn due(&self, _kind: &str, change: &Change) -> Vec<Key> {
        if is_token(&self.secrets, change) { itself(change) } else { Vec::new() }
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.secrets.get(key) else { return Ok(None) };
        let secret = stored.value()?;
        let Some(end) = bootstrap::end(&secret) else { return Ok(None) };
        match u64::try_from(end - object::now()) {
            Ok(left) if left > 0 => Ok(Some(Duration::from_secs(left))),
            _ => work.delete(&self.secrets, key, exactly(uid(&secret))).await.map(|()| None),
        }
    }
}

/// Signs what is told of the cluster with every token that is for that.
pub(crate) struct Signer {
    secrets: Lister,
    maps: Lister,
}

impl Signer {
    pub(crate) fn new(client: &Client) -> Result<Signer> {
        Ok(Signer {
            secrets: Lister::new(client, "", "secrets")?,
            maps: Lister::new(client, "", "configmaps")?,
        })
    }

    /// The signatures that a text should have.
    fn signatures(&self, text: &str) -> Result<BTreeMap<String, String>> {
        let mut signatures = BTreeMap::new();
        for secret in self.secrets.within(bootstrap::NAMESPACE) {
            if self.secrets.field(&secret, "type") != bootstrap::KIND {
                continue;
            }
            let token = BootstrapToken::read(&secret.value()?);
            let counts =
                |token: &BootstrapToken| token.signs && token.ends.is_none_or(|end| end > object::now());
            if let Some(token) = token.filter(counts) {
                signatures.insert(format!("{SIGNATURE}{}", token.id), token.sign(text));
            }
        }
        Ok(signatures)
    }
}

#[async_trait]
impl Controller for Signer {
    fn name(&self) -> &'static str {
        "bootstrap-signer-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.secrets, &self.maps]
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        let told = Key::new(TOLD.0, TOLD.1);
        let is_due = match kind == self.maps.kind() {
            true => itself(change) == [told.clone()],
            false => is_token(&self.secrets, change),
        };
        is_due.then_some(told).into_iter().collect()
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.maps.get(key) else { return Ok(None) };
        let map = stored.value()?;
        let signatures = match map["data"][SIGNED].as_str() {
            Some(text) => self.signatures(text)?,
            None => BTreeMap::new(),
        };
        let is = |(name, value): (&String, &Value)| Some((name.clone(), value.as_str()?.to_owned()));
        let known = map["data"].as_object().into_iter().flatten().filter_map(is);
        let known: BTreeMap<String, String> = known.filter(|(name, _)| name.starts_with(SIGNATURE)).collect();
        if known == signatures {
            return Ok(None);
        }
        let text = map["data"][SIGNED].clone();
        let sign = move |map: &mut Value| {
            // Another text is signed when its change is told.
            if let Some(data) =
                map["data"].as_object_mut().filter(|data| data.get(SIGNED).unwrap_or(&Value::Null) == &text)
            {
                data.retain(|name, _| !name.starts_with(SIGNATURE));
                data.extend(signatures.iter().map(|(name, value)| (name.clone(), value.clone().into())));
            }
            Ok(())
        };
        work.edit(&self.maps, key, uid(&map), sign).await.map(|_| None)
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(Cleaner::new(&context.legacy.client)?);
    context.spawn_legacy(Signer::new(&context.legacy.client)?);
    Ok(())
}
