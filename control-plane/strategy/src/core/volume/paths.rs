//! File paths that must not leave their directory.

use crate::prelude::*;

/// Validates a path without `..` elements. Upstream: `validatePathNoBacksteps`.
pub(crate) fn validate_path_no_backsteps(value: &str, path: &Path, errors: &mut ErrorList) {
    if value.split('/').any(|element| element == "..") {
        errors.invalid(path, value, "must not contain '..'");
    }
}

/// Validates such a path that is also relative. Upstream: `validateLocalDescendingPath`.
pub(crate) fn validate_local_descending_path(value: &str, path: &Path, errors: &mut ErrorList) {
    if value.starts_with('/') {
        errors.invalid(path, value, "must be a relative path");
    }
    validate_path_no_backsteps(value, path, errors);
}

/// Validates the `path` field of a file that the kubelet writes, which keeps names like `..data` for itself.
/// Upstream: `ValidateLocalNonReservedPath`.
pub(super) fn validate_file_path(value: &str, parent: &Path, errors: &mut ErrorList) {
    let path = parent.child("path");
    if value.is_empty() {
        errors.required(&path, "");
    }
    validate_local_descending_path(value, &path, errors);
    if value.starts_with("..") && !value.starts_with("../") {
        errors.invalid(path, value, "must not start with '..'");
    }
}

/// Whether a path is `/` once `.` and `..` are resolved.
pub(super) fn is_root(value: &str) -> bool {
    let depth = value.split('/').fold(0_usize, |depth, element| match element {
        "" | "." => depth,
        ".." => depth.saturating_sub(1),
        _ => depth + 1,
    });
    value.starts_with('/') && depth == 0
}
