//! DeviceClass, and the selectors and opaque configuration that claims have too.

use serde_json::Value;
use skiff_kube::api::resource::v1::{DeviceClass, DeviceSelector, OpaqueDeviceConfiguration};

use super::lists::bounded;
use crate::core::pod::is_extended_resource_name;
use crate::core::volume::validate_csi_driver_name;
use crate::prelude::*;

pub(super) const MAX_CONFIGS: usize = 32;
const MAX_SELECTORS: usize = 32;
const MAX_EXPRESSION_BYTES: usize = 10 << 10;
const MAX_EXPRESSION_COST: u64 = 1_000_000;
const MAX_RAW_BYTES: usize = 10 << 10;

impl Strategy for DeviceClass {
    fn validate(&self, errors: &mut ErrorList) {
        let (spec, path) = (&self.spec, Path::new("spec"));
        validate_selectors(&spec.selectors, &path, errors);
        for (path, config) in bounded(&spec.config, MAX_CONFIGS, &path.child("config"), errors) {
            validate_opaque(&config.opaque, &path, errors);
        }
        if let Some(name) =
            spec.extended_resource_name.as_ref().filter(|name| !is_extended_resource_name(name))
        {
            errors.invalid("spec.extendedResourceName", name, "must be a valid extended resource name");
        }
    }
}

/// Validates the `selectors` of the struct at `path`.
pub(super) fn validate_selectors(
    selectors: &Option<Vec<DeviceSelector>>,
    path: &Path,
    errors: &mut ErrorList,
) {
    for (path, selector) in bounded(selectors, MAX_SELECTORS, &path.child("selectors"), errors) {
        match &selector.cel {
            None => errors.required(path.child("cel"), ""),
            Some(cel) => validate_expression(&cel.expression, &path.child("cel.expression"), errors),
        }
    }
}

fn validate_expression(expression: &str, path: &Path, errors: &mut ErrorList) {
    if expression.len() > MAX_EXPRESSION_BYTES {
        return errors.too_long(path, MAX_EXPRESSION_BYTES);
    }
    match skiff_cel::compile_device_selector(expression) {
        Ok(..=MAX_EXPRESSION_COST) => {}
        Ok(_) => errors.forbidden(path, "too complex, exceeds cost limit"),
        Err(detail) => errors.invalid(path, expression, detail),
    }
}

/// Validates the `opaque` field of the configuration at `path`.
pub(super) fn validate_opaque(
    opaque: &Option<OpaqueDeviceConfiguration>,
    path: &Path,
    errors: &mut ErrorList,
) {
    let path = path.child("opaque");
    let Some(opaque) = opaque else { return errors.required(path, "") };
    validate_csi_driver_name(&opaque.driver, &path.child("driver"), errors);
    validate_raw_object(&opaque.parameters.0, &path.child("parameters"), errors);
}

/// Validates JSON that only a driver understands.
pub(super) fn validate_raw_object(value: &Value, path: &Path, errors: &mut ErrorList) {
    let encoded = value.to_string();
    match value {
        Value::Null => errors.required(path, ""),
        _ if encoded.len() > MAX_RAW_BYTES => errors.too_long(path, MAX_RAW_BYTES),
        Value::Object(_) => {}
        _ => errors.invalid(path, "<value omitted>", "must be a valid JSON object"),
    }
}
