//! Fills Secrets of type `kubernetes.io/service-account-token`, and deletes those whose ServiceAccount is gone.
//! Upstream: the tokens controller of pkg/controller/serviceaccount.
//!
//! It runs in every API server, where the signing key is; each step may be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::http::Method;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt;
use serde::Deserialize;
use serde_json::Value;
use skiff_kube::controller::names::ControllerName;
use tokio::time::MissedTickBehavior;

use crate::auth::Bound;
use crate::cache::Cache;
use crate::engine::{Change, DeleteOptions};
use crate::error::{Error, Result};
use crate::object;
use crate::request::Target;
use crate::server::ApiServer;
use crate::storage::Stored;

const TYPE: &str = "kubernetes.io/service-account-token";
const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
/// Delay after a failed watch.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// Retry interval for a Secret that could not be reconciled.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Secret {
    metadata: Metadata,
    /// In base64.
    #[serde(default)]
    data: BTreeMap<String, Option<String>>,
}

#[derive(Deserialize)]
struct Metadata {
    #[serde(default)]
    uid: String,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

impl Secret {
    fn read(stored: &Stored) -> Result<Secret> {
        // serde's message could quote a value.
        serde_json::from_slice(stored.json()).map_err(|_| Error::internal("the Secret is malformed"))
    }

    fn annotation(&self, key: &str) -> &str {
        self.metadata.annotations.get(key).map_or("", String::as_str)
    }

    fn value(&self, key: &str) -> &str {
        self.data.get(key).and_then(Option::as_deref).unwrap_or_default()
    }

    fn belongs_to(&self, account: &Value) -> bool {
        ["", object::text(account, "metadata.uid")].contains(&self.annotation(ACCOUNT_UID))
    }
}

/// Namespace and name.
type Key = (String, String);

/// The key of a token Secret. After name and namespace, the one field that Secrets are selected by is their type.
fn key(secret: &Stored) -> Option<Key> {
    let is_token = secret.fields().iter().skip(2).any(|field| &**field == TYPE);
    is_token.then(|| (secret.namespace().to_owned(), secret.name().to_owned()))
}

fn keys(secrets: &Cache, namespace: &str) -> Vec<Key> {
    secrets.within(namespace).iter().filter_map(|secret| key(secret)).collect()
}

impl ApiServer {
    /// Reconciles token Secrets until dropped.
    pub(crate) async fn run_tokens_controller(&self) {
        if !self.controllers.contains(ControllerName::ServiceAccountToken) {
            return;
        }
        while let Err(error) = self.watch_token_secrets().await {
            tracing::warn!(%error, "failed to watch token Secrets; retrying");
            tokio::time::sleep(RESTART_PAUSE).await;
        }
    }

    async fn watch_token_secrets(&self) -> Result<()> {
        let cache = |plural| self.engine.caches.of(&self.target("", plural, "", "")?.resource);
        let (secrets, accounts) = (cache("secrets")?, cache("serviceaccounts")?);
        let mut ca = self.ca_bundle.subscribe();
        let mut account_changes = accounts.watch(accounts.objects("").await?.1);
        let mut secret_changes = secrets.watch(secrets.objects("").await?.1);
        let mut due: BTreeSet<Key> = keys(&secrets, "").into_iter().collect();
        let mut failed = BTreeSet::new();
        let mut retry = tokio::time::interval(RETRY_INTERVAL);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        retry.reset();
        loop {
            for key in std::mem::take(&mut due) {
                let (namespace, name) = &key;
                match self.reconcile_token_secret(namespace, name).await {
                    // It was deleted or replaced meanwhile; a watch event follows.
                    Err(error) if !matches!(error.code(), 404 | 409) => {
                        // An admission webhook's message may quote the Secret.
                        let (code, reason) = (error.code(), error.reason());
                        tracing::warn!(namespace, name, code, reason, "failed to reconcile a token Secret");
                        // An invalid write, such as changing an immutable Secret, is not retried.
                        failed.extend((code != 422).then_some(key));
                    }
                    _ => {}
                }
            }
            tokio::select! {
                batch = secret_changes.next() => {
                    for change in &batch?.changes {
                        due.extend(change.after.as_deref().and_then(key));
                        if let (Some(deleted), None) = (&change.before, &change.after)
                            && key(deleted).is_some()
                            && let Err(error) = self.remove_secret_reference(deleted).await
                            && !error.is_not_found()
                        {
                            tracing::warn!(%error, "failed to remove a deleted Secret from its ServiceAccount");
                        }
                    }
                }
                batch = account_changes.next() => {
                    let batch = batch?;
                    let deleted = batch.changes.iter().filter(|change| change.after.is_none());
                    let namespaces: BTreeSet<&str> =
                        deleted.filter_map(|change| change.before.as_deref()).map(Stored::namespace).collect();
                    due.extend(namespaces.into_iter().flat_map(|namespace| keys(&secrets, namespace)));
                }
                changed = ca.changed() => match changed {
                    Ok(()) => due.extend(keys(&secrets, "")),
                    Err(_) => return Ok(()),
                },
                _ = retry.tick(), if !failed.is_empty() => due.append(&mut failed),
            }
        }
    }

    async fn reconcile_token_secret(&self, namespace: &str, name: &str) -> Result<()> {
        let target = self.target("", "secrets", namespace, name)?;
        let stored = self.engine.get(&target, false).await?;
        let secret = Secret::read(&stored)?;
        let account_name = secret.annotation(ACCOUNT_NAME);
        if key(&stored).is_none() || stored.is_deleting() || account_name.is_empty() {
            return Ok(());
        }
        let account = match self.engine.get(&self.account_of(&stored, &secret)?, false).await {
            Err(error) if error.is_not_found() => None,
            account => Some(account?.value()?).filter(|account| secret.belongs_to(account)),
        };
        let ctx = self.context_of(ControllerName::ServiceAccountToken);
        let version = stored.revision.to_string();
        let Some(account) = account else {
            let options = DeleteOptions { uid: secret.metadata.uid, version, ..DeleteOptions::default() };
            let delete = self.engine.delete(&ctx, &target, &options).boxed();
            self.filter_write(&ctx, Method::DELETE, &target, delete).await?;
            tracing::info!(namespace, name, "deleted a token Secret whose ServiceAccount does not exist");
            return Ok(());
        };
        let account =
            Bound { name: account_name.to_owned(), uid: object::text(&account, "metadata.uid").to_owned() };
        let mut missing = Vec::new();
        let ca = STANDARD.encode(&*self.ca_bundle.borrow());
        if secret.value("ca.crt") != ca {
            missing.push(("ca.crt", ca));
        }
        if secret.value("namespace").is_empty() {
            missing.push(("namespace", STANDARD.encode(namespace)));
        }
        if secret.value("token").is_empty() {
            let token = self.tokens.make_legacy(namespace, &account, name).map_err(Error::internal)?;
            missing.push(("token", STANDARD.encode(token)));
        }
        if missing.is_empty() {
            return Ok(());
        }
        let mut filled = stored.value()?;
        for (key, value) in missing {
            filled["data"][key] = value.into();
        }
        filled["metadata"]["annotations"][ACCOUNT_UID] = account.uid.into();
        // With its resourceVersion: another server may have given it a token meanwhile.
        self.update_as(&ctx, &target, &Change::Replace(filled)).await
    }

    fn account_of(&self, stored: &Stored, secret: &Secret) -> Result<Target> {
        self.target("", "serviceaccounts", stored.namespace(), secret.annotation(ACCOUNT_NAME))
    }

    /// Takes a deleted Secret out of its ServiceAccount's `secrets`.
    async fn remove_secret_reference(&self, deleted: &Stored) -> Result<()> {
        let (secret, name) = (Secret::read(deleted)?, deleted.name().to_owned());
        let target = self.account_of(deleted, &secret)?;
        let change = Change::edit(move |account| {
            if secret.belongs_to(account)
                && let Some(references) = account.get_mut("secrets").and_then(Value::as_array_mut)
            {
                references.retain(|reference| reference["name"] != name);
            }
            Ok(())
        });
        self.update_as(&self.context_of(ControllerName::ServiceAccountToken), &target, &change).await
    }
}
