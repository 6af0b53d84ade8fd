//! Pods and pod templates.
//!
//! Upstream: `pkg/registry/core/pod`, `pkg/registry/core/podtemplate` and `pkg/api/pod`.

mod annotations;
mod container;
mod containers;
mod defaults;
mod env;
mod image;
mod mounts;
mod os;
mod prepare;
mod probes;
mod quantities;
mod resize;
mod resources;
mod security;
mod spec;
mod status;
#[cfg(test)]
mod tests;
mod trim;
mod update;
mod warnings;

use skiff_kube::core::{Pod, PodSpec, PodTemplate, PodTemplateSpec};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::pod::spec as spec_of;

pub(crate) use self::defaults::set_template_defaults;
pub(crate) use self::env::{validate_volume_field_ref, validate_volume_resource_field_ref};
pub(crate) use self::image::default_pull_policy;
pub(crate) use self::prepare::drop_disabled_template_fields;
pub(crate) use self::quantities::set_resource_list_defaults;
pub(crate) use self::resources::{
    is_extended_resource_name, validate_container_resource_name, validate_overhead, validate_resource_name,
    validate_resource_quantity,
};
pub(crate) use self::warnings::template_warnings;
use crate::meta;
use crate::prelude::*;
use crate::strategy::{SpecDecoder, UpdateValidator};

pub(crate) static KINDS: Kinds = &[kind::<Pod>(), kind::<PodTemplate>()];

impl Strategy for Pod {
    const DECODE_SPEC_FOR_STATUS: Option<SpecDecoder<Self>> = Some(trim::decode_spec);
    const VALIDATE_METADATA_UPDATE: Option<UpdateValidator<Self>> = Some(validate_metadata_update);

    fn prepare_warnings(&self) -> Vec<String> {
        warnings::app_armor_warnings(self)
    }

    fn set_defaults(&mut self) {
        defaults::set_pod_defaults(self);
    }

    fn encode_edit(mut before: Self, after: &mut Self) -> [serde_json::Result<String>; 2] {
        if before.spec != after.spec {
            return [&before, &*after].map(serde_json::to_string);
        }
        before.spec = None;
        let spec = after.spec.take();
        let texts = [&before, &*after].map(serde_json::to_string);
        after.spec = spec;
        texts
    }

    fn prepare_for_create(&mut self) {
        prepare::for_create(self);
    }

    fn prepare_for_update(&mut self, old: &Self) {
        prepare::drop_disabled_fields(&mut self.spec, old.spec.as_ref());
    }

    fn prepare_for_subresource(&mut self, old: &Self, subresource: Subresource) {
        match subresource {
            Subresource::Status => prepare::for_status(self, old),
            _ => self.prepare_for_update(old),
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        let (spec, path) = (spec_of(self), Path::new("spec"));
        validate_pod(self, errors);
        if !spec.ephemeral_containers.items().is_empty() {
            errors.forbidden("spec.ephemeralContainers", "cannot be set on create");
        }
        if !spec.node_name.text().is_empty() && !spec.scheduling_gates.items().is_empty() {
            errors.forbidden("spec.nodeName", "cannot be set until all schedulingGates have been cleared");
        }
        annotations::validate_profiles_match(&self.metadata, spec, &path, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        validate_pod(self, errors);
        annotations::validate_update(&self.metadata, &old.metadata, errors);
        update::validate(spec_of(self), spec_of(old), errors);
    }

    fn validate_subresource(&self, old: &Self, subresource: Subresource, errors: &mut ErrorList) {
        match subresource {
            Subresource::Status => {
                annotations::validate_update(&self.metadata, &old.metadata, errors);
                annotations::validate(&self.metadata, spec_of(self), &Path::new("metadata"), errors);
                status::validate(self, old, errors);
            }
            Subresource::EphemeralContainers => update::validate_ephemeral_containers(self, old, errors),
            Subresource::Resize => resize::validate(self, old, errors),
            Subresource::Finalize | Subresource::Approval => self.validate_update(old, errors),
        }
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        // Hardly any field of a pod can be changed in response.
        if old.is_some() { Vec::new() } else { warnings::pod_warnings(self) }
    }

    fn subresource_warnings(&self, _old: &Self, subresource: Subresource) -> Vec<String> {
        match (subresource, &self.status) {
            (Subresource::Status, Some(status)) => status::warnings(status),
            _ => Vec::new(),
        }
    }
}

impl Strategy for PodTemplate {
    fn set_defaults(&mut self) {
        set_template_defaults(self.template.get_or_insert_default());
    }

    fn prepare_for_create(&mut self) {
        drop_disabled_template_fields(self.template.get_or_insert_default(), None);
    }

    fn prepare_for_update(&mut self, old: &Self) {
        drop_disabled_template_fields(self.template.get_or_insert_default(), old.template.as_ref());
    }

    fn validate(&self, errors: &mut ErrorList) {
        let template = self.template.as_ref();
        validate_template(template.unwrap_or(&PodTemplateSpec::default()), &Path::new("template"), errors);
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let old = old.and_then(|old| old.template.as_ref());
        let changed = self.template.as_ref().filter(|template| Some(*template) != old);
        changed.map(|template| template_warnings(template, old, &Path::new("template"))).unwrap_or_default()
    }
}

/// Upstream: `ValidatePodTemplateSpec`.
pub(crate) fn validate_template(template: &PodTemplateSpec, path: &Path, errors: &mut ErrorList) {
    let (metadata, spec) = template_parts(template);
    let spec_path = path.child("spec");
    // Upstream leaves `metadata` out of these paths.
    meta::validate_labels(metadata.labels.as_ref(), &path.child("labels"), errors);
    meta::validate_annotations(metadata.annotations.as_ref(), &path.child("annotations"), errors);
    annotations::validate(metadata, spec, path, errors);
    spec::validate(spec, None, &spec_path, errors);
    annotations::validate_profiles_match(metadata, spec, &spec_path, errors);
    if !spec.ephemeral_containers.items().is_empty() {
        let detail = "ephemeral containers not allowed in pod template";
        errors.forbidden(spec_path.child("ephemeralContainers"), detail);
    }
}

fn validate_metadata_update(pod: &Pod, old: &Pod, errors: &mut ErrorList) {
    annotations::validate(&pod.metadata, spec_of(pod), &Path::new("metadata"), errors);
    spec::validate_resource_claims(spec_of(pod), Some(&pod.metadata), &Path::new("spec"), errors);
    annotations::validate_update(&pod.metadata, &old.metadata, errors);
}

/// The rules for a pod on every write of its spec.
fn validate_pod(pod: &Pod, errors: &mut ErrorList) {
    let (spec, path) = (spec_of(pod), Path::new("spec"));
    annotations::validate(&pod.metadata, spec, &Path::new("metadata"), errors);
    spec::validate(spec, Some(&pod.metadata), &path, errors);
    if spec.service_account_name.text().is_empty() {
        for (path, volume) in path.items("volumes", &spec.volumes) {
            let Some(projected) = &volume.projected else { continue };
            let sources = path.items("projected.sources", &projected.sources);
            for (path, _) in sources.filter(|(_, source)| source.service_account_token.is_some()) {
                let detail = "must not be specified when serviceAccountName is not set";
                errors.forbidden(path.child("serviceAccountToken"), detail);
            }
        }
    }
    let containers = path.each("containers", &spec.containers);
    for (path, container) in containers.chain(path.items("initContainers", &spec.init_containers)) {
        container::validate_image_is_trimmed(container, &path, errors);
    }
}

/// A template's metadata and spec; empty ones where it has none.
fn template_parts(template: &PodTemplateSpec) -> (&ObjectMeta, &PodSpec) {
    static EMPTY: std::sync::LazyLock<Pod> = std::sync::LazyLock::new(Pod::default);
    (template.metadata.as_ref().unwrap_or(&EMPTY.metadata), template.spec.as_ref().unwrap_or(spec_of(&EMPTY)))
}

/// Validates the field `name` of the struct at `path` by `format`, if it is set.
fn validate_format(
    path: &Path,
    name: &str,
    value: &Option<String>,
    format: NameFormat,
    errors: &mut ErrorList,
) {
    if let Some(value) = value {
        errors.invalid_each(path.child(name), value, format(value));
    }
}

/// Validates that the field `name` of the struct at `path` is one of `supported`, if it is set.
fn validate_enum(
    path: &Path,
    name: &str,
    value: &Option<String>,
    supported: &[&str],
    errors: &mut ErrorList,
) {
    if let Some(value) = value {
        errors.one_of(path.child(name), value, supported);
    }
}
