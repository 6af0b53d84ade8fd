//! Gathers the files of a volume from its sources.
//!
//! Upstream: pkg/volume/{projected,configmap,secret,downwardapi}.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use skiff_kube::core::{DownwardAPIVolumeFile, KeyToPath, Pod};
use skiff_kube::{Error, ResourceList, downward};

use crate::content::{Content, Keyed};
use crate::limits::{PodSize, Size};
use crate::nested::MountPoints;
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
    pub(crate) mount_points: &'a MountPoints<'a>,
    pub(crate) pass: &'a Pass,
}

/// What the volumes share during that call.
#[derive(Default)]
pub(crate) struct Pass {
    size: PodSize,
    /// The values of the pod's fields, by their paths.
    fields: Mutex<BTreeMap<String, Content>>,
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
    mount_points: &[PathBuf],
    inputs: Inputs<'_>,
) -> Result<Payload, VolumeError> {
    let payload = Payload::new(spec::fs_group(inputs.pod)?);
    let mut files =
        Files { payload, mode: volume.default_mode, size: Size::default(), pod: &inputs.pass.size };
    files.pod.charge(&mut files.size, mount_points.iter().map(|path| path.iter().count()).sum(), 0)?;
    for (index, source) in volume.sources.iter().enumerate() {
        if let Some(source) = &source.config_map {
            let optional = source.optional == Some(true);
            let call = inputs.sources.config_map(&source.name);
            if let Some(config_map) = fetch("configmap", &source.name, optional, call).await? {
                files.add_keys(
                    &Keyed::ConfigMap(config_map),
                    &source.items,
                    optional,
                    VolumeError::MissingConfigKey,
                )?;
            }
        }
        if let Some(source) = &source.secret {
            let optional = source.optional == Some(true);
            let call = inputs.sources.secret(&source.name);
            if let Some(secret) = fetch("secret", &source.name, optional, call).await? {
                files.add_keys(
                    &Keyed::Secret(secret),
                    &source.items,
                    optional,
                    VolumeError::MissingSecretKey,
                )?;
            }
        }
        if let Some(source) = &source.downward_api {
            for item in source.items.iter().flatten() {
                files.add(&item.path, downward_value(item, inputs)?, item.mode)?;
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

fn downward_value(item: &DownwardAPIVolumeFile, inputs: Inputs<'_>) -> Result<Content, VolumeError> {
    match (&item.field_ref, &item.resource_field_ref) {
        (Some(field), None) => {
            let mut fields = inputs.pass.fields.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(known) = fields.get(&field.field_path) {
                return Ok(known.clone());
            }
            let content = Content::text(&downward::field(inputs.pod, &field.field_path)?);
            fields.insert(field.field_path.clone(), content.clone());
            Ok(content)
        }
        (None, Some(resource)) => {
            Ok(Content::text(&downward::resource_field(inputs.pod, "", resource, inputs.allocatable)?))
        }
        _ => Err(VolumeError::invalid("item", &item.path, "must have one of fieldRef and resourceFieldRef")),
    }
}

struct Files<'a> {
    size: Size,
    pod: &'a PodSize,
    payload: Payload,
    /// The volume's defaultMode.
    mode: Option<i32>,
}

impl Files<'_> {
    fn add(&mut self, path: &str, data: Content, mode: Option<i32>) -> Result<(), VolumeError> {
        self.insert(path, data, mode.or(self.mode), None)
    }

    fn insert(
        &mut self,
        path: &str,
        data: Content,
        mode: Option<i32>,
        owner: Option<u32>,
    ) -> Result<(), VolumeError> {
        self.pod.charge(&mut self.size, path.split('/').count(), data.bytes().len())?;
        self.payload.insert(path, data, mode, owner)
    }

    /// Adds the keys that `items` names, or all.
    fn add_keys(
        &mut self,
        object: &Keyed,
        items: &Option<Vec<KeyToPath>>,
        optional: bool,
        missing: fn(String) -> VolumeError,
    ) -> Result<(), VolumeError> {
        match items.as_deref().unwrap_or_default() {
            [] => object
                .keys()
                .try_for_each(|key| self.add(key, Content::Key(object.clone(), key.clone()), None)),
            items => items.iter().try_for_each(|item| match object.content(&item.key) {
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
        self.insert(path, Content::text(value), if is_private { Some(0o600) } else { self.mode }, owner)
    }
}
