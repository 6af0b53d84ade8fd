//! Gathers the files of a volume from its sources.
//!
//! Upstream: pkg/volume/{projected,configmap,secret,downwardapi}.

use std::collections::BTreeMap;
use std::sync::Arc;

use skiff_kube::core::{DownwardAPIVolumeFile, KeyToPath, Pod};
use skiff_kube::{Error, ResourceList, downward};

use crate::payload::Payload;
use crate::spec::{self, Projected};
use crate::token::Token;
use crate::{Sources, VolumeError, with_timeout};

/// What [`crate::PodVolumes::set_up`] was called with.
#[derive(Clone, Copy)]
pub(crate) struct Inputs<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) allocatable: &'a ResourceList,
    pub(crate) sources: &'a dyn Sources,
}

/// A volume's tokens, by their places among its sources.
pub(crate) type Tokens = BTreeMap<usize, Token>;

pub(crate) async fn renew_tokens(volume: &Projected<'_>, tokens: &mut Tokens, inputs: Inputs<'_>) {
    for (index, source) in volume.sources.iter().enumerate() {
        if let Some(projection) = &source.service_account_token {
            tokens.entry(index).or_default().renew_if_due(projection, inputs.pod, inputs.sources).await;
        }
    }
}

/// All files of the volume. Where two sources have the same path, the later one wins.
pub(crate) async fn collect(
    volume: &Projected<'_>,
    tokens: &Tokens,
    inputs: Inputs<'_>,
) -> Result<Payload, VolumeError> {
    let mut files = Files { payload: Payload::new(spec::fs_group(inputs.pod)?), mode: volume.default_mode };
    for (index, source) in volume.sources.iter().enumerate() {
        if let Some(source) = &source.config_map {
            let optional = source.optional == Some(true);
            let call = inputs.sources.config_map(&source.name);
            if let Some(config_map) = fetch("configmap", &source.name, optional, call).await? {
                let text = config_map.data.iter().flatten().map(|(key, value)| (&**key, value.as_bytes()));
                let binary = config_map.binary_data.iter().flatten().map(|(key, value)| (&**key, &*value.0));
                let data = binary.chain(text).collect();
                files.add_keys(&data, &source.items, optional, VolumeError::MissingConfigKey)?;
            }
        }
        if let Some(source) = &source.secret {
            let optional = source.optional == Some(true);
            let call = inputs.sources.secret(&source.name);
            if let Some(secret) = fetch("secret", &source.name, optional, call).await? {
                let data = secret.data.iter().flatten().map(|(key, value)| (&**key, &*value.0)).collect();
                files.add_keys(&data, &source.items, optional, VolumeError::MissingSecretKey)?;
            }
        }
        if let Some(source) = &source.downward_api {
            for item in source.items.iter().flatten() {
                files.add(&item.path, downward_value(item, inputs)?.as_bytes(), item.mode)?;
            }
        }
        if let (Some(source), Some(token)) = (&source.service_account_token, tokens.get(&index)) {
            files.add_token(&source.path, token, spec::fs_user(inputs.pod)?)?;
        }
    }
    Ok(files.payload)
}

/// `None` for an optional object that does not exist. One that cannot be fetched is a failure even so.
async fn fetch<T>(
    kind: &'static str,
    name: &str,
    optional: bool,
    call: impl Future<Output = Result<Option<Arc<T>>, Error>>,
) -> Result<Option<Arc<T>>, VolumeError> {
    match with_timeout(call).await {
        Ok(None) if !optional => Err(VolumeError::NotFound { kind, name: name.to_owned() }),
        Ok(found) => Ok(found),
        Err(source) => Err(VolumeError::Fetch { kind, name: name.to_owned(), source }),
    }
}

fn downward_value(item: &DownwardAPIVolumeFile, inputs: Inputs<'_>) -> Result<String, VolumeError> {
    match (&item.field_ref, &item.resource_field_ref) {
        (Some(field), None) => Ok(downward::field(inputs.pod, &field.field_path)?),
        (None, Some(resource)) => Ok(downward::resource_field(inputs.pod, "", resource, inputs.allocatable)?),
        _ => Err(VolumeError::invalid("item", &item.path, "must have one of fieldRef and resourceFieldRef")),
    }
}

struct Files {
    payload: Payload,
    /// The volume's defaultMode.
    mode: Option<i32>,
}

impl Files {
    fn add(&mut self, path: &str, data: &[u8], mode: Option<i32>) -> Result<(), VolumeError> {
        self.payload.insert(path, data, mode.or(self.mode), None)
    }

    /// Adds the keys that `items` names, or all.
    fn add_keys(
        &mut self,
        data: &BTreeMap<&str, &[u8]>,
        items: &Option<Vec<KeyToPath>>,
        optional: bool,
        missing: fn(String) -> VolumeError,
    ) -> Result<(), VolumeError> {
        match items.as_deref().unwrap_or_default() {
            [] => data.iter().try_for_each(|(key, value)| self.add(key, value, None)),
            items => items.iter().try_for_each(|item| match data.get(item.key.as_str()) {
                Some(value) => self.add(&item.path, value, item.mode),
                None if optional => Ok(()),
                None => Err(missing(item.key.clone())),
            }),
        }
    }

    fn add_token(&mut self, path: &str, token: &Token, owner: Option<u32>) -> Result<(), VolumeError> {
        let Some(value) = &token.value else {
            return Err(VolumeError::Token(token.error.clone().unwrap_or(Error::NotSynced)));
        };
        // Where it is known who reads the token, nobody else may.
        let is_private = owner.is_some() || self.payload.fs_group.is_some();
        self.payload.insert(path, value.as_bytes(), if is_private { Some(0o600) } else { self.mode }, owner)
    }
}
