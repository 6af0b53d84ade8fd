//! VolumeAttachment.

use skiff_kube::api::storage::v1::{VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentStatus};

use super::{MAX_MAP_BYTES, validate_map_size};
use crate::core::volume::{
    set_persistent_source_defaults, validate_csi_driver_name, validate_inline_volume_spec,
};
use crate::prelude::*;

const MAX_ERROR_MESSAGE_BYTES: usize = 1024;

impl Strategy for VolumeAttachment {
    fn set_defaults(&mut self) {
        self.spec.source.inline_volume_spec.iter_mut().for_each(set_persistent_source_defaults);
    }

    fn validate(&self, errors: &mut ErrorList) {
        let spec = &self.spec;
        validate_csi_driver_name(&spec.attacher, &Path::new("spec.attacher"), errors);
        validate_source(&spec.source, &Path::new("spec.source"), errors);
        errors.invalid_each("spec.nodeName", &spec.node_name, validation::dns1123_subdomain(&spec.node_name));
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        errors.immutable("spec", &self.spec, &old.spec);
    }

    fn validate_subresource(&self, _old: &Self, _subresource: Subresource, errors: &mut ErrorList) {
        self.status.iter().for_each(|status| validate_status(status, errors));
    }
}

fn validate_source(source: &VolumeAttachmentSource, path: &Path, errors: &mut ErrorList) {
    let rule = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
    let name_path = path.child("persistentVolumeName");
    match (&source.inline_volume_spec, source.persistent_volume_name.as_deref()) {
        (None, None) => errors.required(path, rule),
        (Some(_), Some(_)) => errors.forbidden(path, rule),
        (Some(spec), None) => validate_inline_volume_spec(spec, &path.child("inlineVolumeSpec"), errors),
        (None, Some("")) => errors.required(&name_path, "must specify non empty persistentVolumeName"),
        (None, Some(_)) => {}
    }
    if let Some(name) = &source.persistent_volume_name {
        errors.invalid_each(name_path, name, validation::dns1123_subdomain(name));
    }
}

fn validate_status(status: &VolumeAttachmentStatus, errors: &mut ErrorList) {
    validate_map_size(&status.attachment_metadata, "status.attachmentMetadata", errors);
    for (name, error) in [("attachError", &status.attach_error), ("detachError", &status.detach_error)] {
        let Some(error) = error else { continue };
        let path = Path::new("status").child(name);
        if error.message.text().len() > MAX_ERROR_MESSAGE_BYTES {
            // Upstream's message names this other limit.
            errors.too_long(path.child("message"), MAX_MAP_BYTES);
        }
        if let Some(code) = error.error_code {
            errors.invalid_each(
                path.child("errorCode"),
                code,
                validation::in_range(code, 0, i32::MAX.into()),
            );
        }
    }
}
