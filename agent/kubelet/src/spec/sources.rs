//! The ConfigMaps, Secrets and tokens of one pod.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use skiff_kube::api::authentication::v1::{
    BoundObjectReference, TokenRequest, TokenRequestSpec, TokenRequestStatus,
};
use skiff_kube::core::{ConfigMap, Container, Secret};
use skiff_kube::object_cache::{ObjectCache, Subscription};
use skiff_kube::pod::spec;
use skiff_kube::{Api, Backoff, Error, Object, ObjectKey};
use skiff_volumes::Sources;
use tokio::time::sleep;

use crate::context::Context;
use crate::state::{PodContainer, PodHandle};

/// The node authorizer may learn of a pod a moment after the node: a 403 is tried again so often.
const FORBIDDEN_RETRIES: usize = 6;
const FORBIDDEN_RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));

/// An object that a pod refers to, by its name.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Source<'a> {
    ConfigMap(&'a str),
    Secret(&'a str),
}

/// What a container's variables come from.
pub(crate) fn of_environment(container: &Container) -> impl Iterator<Item = Source<'_>> {
    let whole = container.env_from.iter().flatten().map(|from| {
        [
            from.config_map_ref.as_ref().map(|map| Source::ConfigMap(&map.name)),
            from.secret_ref.as_ref().map(|secret| Source::Secret(&secret.name)),
        ]
    });
    let keys =
        container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref()).map(|from| {
            [
                from.config_map_key_ref.as_ref().map(|map| Source::ConfigMap(&map.name)),
                from.secret_key_ref.as_ref().map(|secret| Source::Secret(&secret.name)),
            ]
        });
    whole.chain(keys).flatten().flatten()
}

/// Whatever is read through it is watched from then on, and wakes the pod's worker when it changes.
pub(crate) struct PodSources {
    context: Arc<Context>,
    handle: Arc<PodHandle>,
    config_maps: Mutex<HashMap<String, Subscription<ConfigMap>>>,
    secrets: Mutex<HashMap<String, Subscription<Secret>>>,
}

impl PodSources {
    pub(crate) fn new(context: Arc<Context>, handle: Arc<PodHandle>) -> PodSources {
        PodSources { context, handle, config_maps: Mutex::default(), secrets: Mutex::default() }
    }

    /// Watches what the variables of containers come from.
    pub(crate) fn watch_environment(&self, members: &[PodContainer<'_>]) {
        for source in members.iter().flat_map(|member| of_environment(&member.spec)) {
            match source {
                Source::ConfigMap(name) => {
                    drop(self.subscription(&self.config_maps, &self.context.config_maps, name))
                }
                Source::Secret(name) => drop(self.subscription(&self.secrets, &self.context.secrets, name)),
            }
        }
    }

    /// Ends the watches.
    pub(crate) fn clear(&self) {
        self.config_maps.lock().clear();
        self.secrets.lock().clear();
    }

    fn subscription<K: Object>(
        &self,
        own: &Mutex<HashMap<String, Subscription<K>>>,
        cache: &ObjectCache<K>,
        name: &str,
    ) -> Subscription<K> {
        let subscribe =
            || cache.subscribe(ObjectKey::new(&self.handle.key.namespace, name), &self.handle.notify);
        own.lock().entry(name.to_owned()).or_insert_with(subscribe).clone()
    }
}

#[async_trait]
impl Sources for PodSources {
    async fn config_map(&self, name: &str) -> Result<Option<Arc<ConfigMap>>, Error> {
        self.subscription(&self.config_maps, &self.context.config_maps, name).get().await
    }

    async fn secret(&self, name: &str) -> Result<Option<Arc<Secret>>, Error> {
        self.subscription(&self.secrets, &self.context.secrets, name).get().await
    }

    async fn token(&self, request: TokenRequestSpec) -> Result<TokenRequestStatus, Error> {
        let pod = self.handle.pod();
        let bound = BoundObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            name: pod.metadata.name.clone(),
            uid: pod.metadata.uid.clone(),
        };
        let request = TokenRequest {
            spec: TokenRequestSpec { bound_object_ref: Some(bound), ..request }.into(),
            ..Default::default()
        };
        let account = spec(&pod).service_account_name.as_deref().unwrap_or("default");
        let api = Api::service_account_token(&self.context.client, pod.namespace(), account);
        let (mut backoff, mut retries) = (FORBIDDEN_RETRY, 0..FORBIDDEN_RETRIES);
        loop {
            match api.create(&request).await {
                Err(error) if error.is_forbidden() && retries.next().is_some() => {
                    sleep(backoff.delay()).await
                }
                answer => return answer?.status.ok_or_else(|| Error::Decode("it has no token".to_owned())),
            }
        }
    }
}
