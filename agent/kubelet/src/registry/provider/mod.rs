//! Credential providers: programs that get short-lived credentials of registries such as ECR, GCR and ACR, for the
//! node or for a pod's service account. Upstream: `pkg/credentialprovider/plugin`.

mod config;
mod plugin;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_health::{Area, Check};
use skiff_kube::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use skiff_kube::core::{Pod, ServiceAccount};
use skiff_kube::pod::spec;
use skiff_kube::{Api, Client, Error, Object};

use super::credentials::{self, Credential};
use crate::Config;
use plugin::{Identity, Plugin, PluginError};

const API_TIMEOUT: Duration = Duration::from_secs(10);

/// The pod that an image is pulled for.
pub(crate) struct Requester {
    namespace: String,
    pod: BoundObjectReference,
    /// A static pod has none.
    service_account: Option<String>,
}

impl Requester {
    pub(crate) fn of(pod: &Pod) -> Requester {
        Requester {
            namespace: pod.namespace().to_owned(),
            pod: BoundObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Pod".to_owned()),
                name: pod.metadata.name.clone(),
                uid: pod.metadata.uid.clone(),
            },
            service_account: spec(pod).service_account_name.clone().filter(|name| !name.is_empty()),
        }
    }

    /// Its service account, as the records of pulls name it. Not by UID, so that a pod starts from a cached image
    /// without a server.
    pub(crate) fn record_entry(&self) -> Option<String> {
        self.service_account.as_ref().map(|name| format!("system:serviceaccount:{}:{name}", self.namespace))
    }
}

/// Those of the node.
pub(crate) struct Providers {
    plugins: Vec<Plugin>,
    _check: Check,
}

impl Providers {
    /// A provider that is invalid is reported, and costs only its own images. Blocks.
    pub(crate) fn load(config: &Config) -> Providers {
        let (mut plugins, mut problems) = (Vec::new(), Vec::new());
        match (&config.image_credential_provider_config, &config.image_credential_provider_bin_dir) {
            (Some(path), Some(bin_dir)) => {
                let (specs, errors) = config::load(path);
                problems.extend(errors.iter().map(|(file, error)| format!("{}: {error}", file.display())));
                plugins.extend(specs.into_iter().map(|spec| Plugin::new(spec, bin_dir)));
            }
            (None, None) => {}
            _ => problems.push("image-credential-provider-config and -bin-dir work only together".to_owned()),
        }
        problems.iter().for_each(|problem| tracing::warn!("{problem}"));
        let check = Check::new(Area::Node);
        check.set(problems);
        Providers { plugins, _check: check }
    }

    /// The credentials for a repository, in the order of the providers, and a message for each that has failed.
    pub(crate) async fn credentials(
        &self,
        client: &Arc<dyn Client>,
        requester: &Requester,
        repository: &str,
    ) -> (Vec<Credential>, Vec<String>) {
        let (mut found, mut failures) = (Vec::new(), Vec::new());
        for plugin in &self.plugins {
            if plugin
                .spec
                .match_images
                .iter()
                .any(|pattern| credentials::specificity(pattern, repository).is_some())
            {
                match provide(plugin, client, requester, repository).await {
                    Ok(more) => found.extend(more),
                    Err(error) => failures.push(format!("Credential provider {}: {error}", plugin.spec.name)),
                }
            }
        }
        (found, failures)
    }
}

async fn provide(
    plugin: &Plugin,
    client: &Arc<dyn Client>,
    requester: &Requester,
    repository: &str,
) -> Result<Vec<Credential>, PluginError> {
    let (attributes, name) = match (&plugin.spec.token_attributes, &requester.service_account) {
        (Some(attributes), Some(name)) => (attributes, name),
        (Some(attributes), None) if attributes.require_service_account => return Ok(Vec::new()),
        _ => return Ok(credentials::matching(plugin.provide(repository, None).await?, repository, None)),
    };
    let account =
        with_timeout(Api::<ServiceAccount>::namespaced(client, &requester.namespace).get(name)).await?;
    let required = attributes.required_service_account_annotation_keys.as_deref().unwrap_or_default();
    if required.iter().any(|key| account.annotation(key).is_none()) {
        return Ok(Vec::new());
    }
    let annotations: BTreeMap<String, String> = required
        .iter()
        .chain(attributes.optional_service_account_annotation_keys.iter().flatten())
        .filter_map(|key| Some((key.clone(), account.annotation(key)?.to_owned())))
        .collect();
    let wanted = TokenRequestSpec {
        audiences: Some(vec![attributes.service_account_token_audience.clone()]),
        bound_object_ref: Some(requester.pod.clone()),
        expiration_seconds: None,
    };
    let request = TokenRequest { spec: Some(wanted), ..TokenRequest::default() };
    let issued =
        with_timeout(Api::service_account_token(client, &requester.namespace, name).create(&request)).await?;
    let token = issued.status.and_then(|status| status.token).filter(|token| !token.is_empty());
    let token = token.ok_or_else(|| Error::Decode("the TokenRequest has no token".to_owned()))?;
    let holder = if plugin.caches_by_account() { account.uid() } else { &token };
    let scope = credentials::sha256(&format!("{:?}", (holder, &annotations)));
    let auth = plugin.provide(repository, Some(&Identity { scope, token, annotations })).await?;
    Ok(credentials::matching(auth, repository, requester.record_entry().as_deref()))
}

async fn with_timeout<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let timed_out = |_| Err(Error::Transport(format!("no answer within {API_TIMEOUT:?}")));
    tokio::time::timeout(API_TIMEOUT, call).await.unwrap_or_else(timed_out)
}
