//! The formats of the names of pools, devices, attributes and shares.

use crate::core::volume::validate_csi_driver_name;
use crate::prelude::*;

const MAX_POOL_NAME_BYTES: usize = 253;
const MAX_IDENTIFIER_BYTES: usize = 32;

/// Validates the name of a request or a device, where an empty one is `Invalid` rather than `Required`.
pub(super) fn validate_label(name: &str, path: &Path, errors: &mut ErrorList) {
    errors.invalid_each(path, name, validation::dns1123_label(name));
}

/// Validates subdomains that are joined by slashes.
pub(super) fn validate_pool_name(name: &str, path: &Path, errors: &mut ErrorList) {
    if name.is_empty() {
        return errors.required(path, "");
    }
    if name.len() > MAX_POOL_NAME_BYTES {
        errors.too_long(path, MAX_POOL_NAME_BYTES);
    }
    for part in name.split('/').take(MAX_POOL_NAME_BYTES) {
        errors.invalid_each(path, part, validation::dns1123_subdomain(part));
    }
}

/// Validates the name of an attribute or a capacity: a C identifier, optionally after a domain and a slash. Like
/// upstream, it accepts anything with more slashes.
pub(super) fn validate_qualified_name(name: &str, path: &Path, errors: &mut ErrorList) {
    let Some((domain, identifier)) = name.split_once('/') else {
        return validate_identifier(name, path, errors);
    };
    if identifier.contains('/') {
        return;
    }
    match domain {
        "" => errors.invalid(path, "", "the domain must not be empty"),
        domain => validate_csi_driver_name(domain, path, errors),
    }
    match identifier {
        "" => errors.invalid(path, "", "the name must not be empty"),
        identifier => validate_identifier(identifier, path, errors),
    }
}

/// The same with a mandatory domain.
pub(super) fn validate_fully_qualified_name(name: &str, path: &Path, errors: &mut ErrorList) {
    validate_qualified_name(name, path, errors);
    if !name.contains('/') {
        errors.invalid(path, name, "a fully qualified name must be a domain and a name separated by a slash");
    }
}

fn validate_identifier(name: &str, path: &Path, errors: &mut ErrorList) {
    if name.len() > MAX_IDENTIFIER_BYTES {
        errors.too_long(path, MAX_IDENTIFIER_BYTES);
    }
    errors.invalid_each(path, name, validation::c_identifier(name));
}

/// Validates a UUID in its normal form.
pub(super) fn validate_uid(uid: &str, path: &Path, errors: &mut ErrorList) {
    let is_hex = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_uuid = uid.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && uid.split('-').all(is_hex);
    let problem = match uid.len() {
        36 if is_uuid && uid == uid.to_lowercase() => return,
        _ if is_uuid || (uid.len() == 32 && is_hex(uid)) => {
            "uid must be in RFC 4122 normalized form, `xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx` with lowercase \
             hexadecimal characters"
        }
        32 | 36 | 38 | 45 => "error validating uid: invalid UUID format",
        length => &format!("error validating uid: invalid UUID length: {length}"),
    };
    errors.invalid(path, uid, problem);
}
