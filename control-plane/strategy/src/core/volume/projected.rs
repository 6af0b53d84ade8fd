//! The sources whose files the kubelet writes: Secrets, ConfigMaps, the downward API, and projections of them.

use std::collections::HashSet;

use skiff_kube::core::{
    ConfigMapVolumeSource, DownwardAPIVolumeFile, DownwardAPIVolumeSource, KeyToPath, ProjectedVolumeSource,
    SecretVolumeSource, VolumeProjection,
};

use super::paths::validate_file_path;
use super::source::{Source, require};
use crate::core::pod::{validate_volume_field_ref, validate_volume_resource_field_ref};
use crate::prelude::*;

const MIN_TOKEN_SECONDS: i64 = 600;
const MAX_TOKEN_SECONDS: i64 = 1 << 32;

/// Validates the `expirationSeconds` of the service account token request at `path`.
pub(crate) fn validate_token_expiration(seconds: Option<i64>, path: &Path, errors: &mut ErrorList) {
    let bound = match seconds {
        None | Some(MIN_TOKEN_SECONDS..=MAX_TOKEN_SECONDS) => return,
        Some(..MIN_TOKEN_SECONDS) => "less than 10 minutes",
        Some(_) => "larger than 2^32 seconds",
    };
    errors.invalid(path.child("expirationSeconds"), seconds, format!("may not specify a duration {bound}"));
}

fn validate_mode(name: &str, mode: Option<i32>, path: &Path, errors: &mut ErrorList) {
    if mode.is_some_and(|mode| !(0..=0o777).contains(&mode)) {
        errors.invalid(path.child(name), mode, "must be a number between 0 and 0777 (octal), both inclusive");
    }
}

fn validate_items(items: &Option<Vec<KeyToPath>>, path: &Path, errors: &mut ErrorList) {
    for (path, item) in path.items("items", items) {
        require(&[("key", &item.key)], &path, errors);
        validate_file_path(&item.path, &path, errors);
        validate_mode("mode", item.mode, &path, errors);
    }
}

/// Upstream reports these errors at the source's path, without the item's index.
fn validate_downward_api_file(file: &DownwardAPIVolumeFile, path: &Path, errors: &mut ErrorList) {
    validate_file_path(&file.path, path, errors);
    match (&file.field_ref, &file.resource_field_ref) {
        (Some(field), resource) => {
            validate_volume_field_ref(field, &path.child("fieldRef"), errors);
            if resource.is_some() {
                errors.invalid(
                    path,
                    "resource",
                    "fieldRef and resourceFieldRef can not be specified simultaneously",
                );
            }
        }
        (None, Some(resource)) => {
            validate_volume_resource_field_ref(resource, &path.child("resourceFieldRef"), errors)
        }
        (None, None) => errors.required(path, "one of fieldRef and resourceFieldRef is required"),
    }
    validate_mode("mode", file.mode, path, errors);
}

impl Source for SecretVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("secretName", self.secret_name.text())], path, errors);
        validate_mode("defaultMode", self.default_mode, path, errors);
        validate_items(&self.items, path, errors);
    }
}

impl Source for ConfigMapVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        require(&[("name", &self.name)], path, errors);
        validate_mode("defaultMode", self.default_mode, path, errors);
        validate_items(&self.items, path, errors);
    }
}

impl Source for DownwardAPIVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        validate_mode("defaultMode", self.default_mode, path, errors);
        self.items.items().iter().for_each(|file| validate_downward_api_file(file, path, errors));
    }
}

impl Source for ProjectedVolumeSource {
    fn validate(&self, path: &Path, errors: &mut ErrorList) {
        validate_mode("defaultMode", self.default_mode, path, errors);
        let mut files = HashSet::new();
        for (source_path, source) in path.items("sources", &self.sources) {
            // Each file, with the value that an error about it shows.
            let mut added: Vec<(&str, &str)> = Vec::new();
            let secret = source.secret.iter().map(|secret| ("secret", &secret.name, &secret.items));
            let config_map = source.config_map.iter().map(|map| ("configMap", &map.name, &map.items));
            for (field, name, items) in secret.chain(config_map) {
                let path = source_path.child(field);
                require(&[("name", name)], &path, errors);
                validate_items(items, &path, errors);
                added.extend(items.items().iter().map(|item| (item.path.as_str(), name.as_str())));
            }
            for file in source.downward_api.iter().flat_map(|downward| downward.items.items()) {
                validate_downward_api_file(file, &source_path.child("downwardAPI"), errors);
                added.push((&file.path, &file.path));
            }
            for (file, shown) in added {
                if !file.is_empty() && !files.insert(file) {
                    errors.invalid(path, shown, "conflicting duplicate paths");
                }
            }
            if let Some(token) = &source.service_account_token {
                validate_token_expiration(
                    token.expiration_seconds,
                    &source_path.child("serviceAccountToken"),
                    errors,
                );
                validate_file_path(&token.path, path, errors);
            }
            if projection_count(source) > 1 {
                errors.forbidden(source_path, "may not specify more than 1 volume type per source");
            }
        }
    }
}

fn projection_count(source: &VolumeProjection) -> usize {
    let set = [
        source.secret.is_some(),
        source.config_map.is_some(),
        source.downward_api.is_some(),
        source.service_account_token.is_some(),
        source.cluster_trust_bundle.is_some(),
        source.pod_certificate.is_some(),
    ];
    set.into_iter().filter(|is_set| *is_set).count()
}
