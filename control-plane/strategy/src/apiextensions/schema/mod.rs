//! The `openAPIV3Schema` of a CRD's version. It is validated in stages: it must be structural before its defaults are
//! checked, and those must be valid before its CEL rules are compiled.
//!
//! Upstream: `validateCustomResourceDefinitionValidation`.

mod defaults;
mod field_path;
mod keywords;
mod rules;
mod structural;

use skiff_schema::validate::Node;
use skiff_schema::{Gvk, Schema};

pub(super) use self::field_path::resolve;
use super::{Crd, CustomResourceValidator};
use crate::kind::ratcheted;
use crate::prelude::*;

/// What the root may have if the status is validated on its own, by the names of upstream's Go fields.
const ROOT_FIELDS: &str = "Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum MaxLength \
                           MinLength Pattern MaxItems MinItems UniqueItems MultipleOf Required Items Properties \
                           ExternalDocs Example XPreserveUnknownFields XValidations";

/// Validates the root of a version with the status subresource.
pub(super) fn validate_root_with_status(root: Node<'_>, path: &Path, errors: &mut ErrorList) {
    let condition = "at the root of the schema if the status subresource is enabled";
    let is_allowed = |keyword: &String| {
        let name = keyword.replace("kubernetes", "").replace('-', "");
        ROOT_FIELDS.split(' ').any(|field| field.eq_ignore_ascii_case(&name))
    };
    if !matches!(root.type_(), "" | "object") {
        errors.invalid(
            path.child("type"),
            root.type_(),
            format!("only \"object\" is allowed as the type {condition}"),
        );
    } else if root.0.as_object().is_some_and(|keywords| !keywords.keys().all(is_allowed)) {
        errors.invalid(path, root.0, format!("only [{ROOT_FIELDS}] fields are allowed {condition}"));
    }
}

/// Validates a schema. Errors that the version's old schema has too are allowed, wherever upstream's internal type
/// had that schema.
pub(super) fn validate(root: Node<'_>, old: Option<Node<'_>>, path: &Path, errors: &mut ErrorList) {
    if old == Some(root) {
        return;
    }
    let mut found = ErrorList::default();
    match old {
        Some(old) => found = ratcheted(&root, &old, |root, errors| validate_stages(*root, path, errors)),
        None => validate_stages(root, path, &mut found),
    }
    // What is accepted must be servable: the limits on patterns are checked only here.
    if found.is_empty()
        && let Err(error) = Schema::custom(Gvk::new("", "", ""), root.0)
            .and_then(|_| CustomResourceValidator::new(root.0, None))
    {
        found.invalid(path, "", format!("error building validator: {error}"));
    }
    errors.extend(found);
}

/// `errors` must be empty.
fn validate_stages(root: Node<'_>, path: &Path, errors: &mut ErrorList) {
    let unsupported = structural::unsupported(root);
    if unsupported.is_none() {
        errors.extend(structural::validate(root, path));
        if errors.is_empty() {
            defaults::validate(root, path, errors);
        }
    }
    keywords::validate(root, path, unsupported.is_none() && errors.is_empty(), errors);
    if root.flag("nullable") {
        errors.forbidden(path.child("nullable"), "nullable cannot be true at the root");
    }
    if let Some(unsupported) = unsupported.filter(|_| errors.is_empty()) {
        errors.invalid(path, "", unsupported);
    }
}

impl Crd {
    /// Why its schemas are not structural. Only a CRD that was stored without this validation has such errors.
    pub fn structural_errors(&self) -> ErrorList {
        let mut errors = ErrorList::default();
        if self.preserves_unknown_fields() {
            errors.invalid("spec.preserveUnknownFields", true, "must be false");
        }
        for (path, version) in Path::new("spec").items("versions", &self.spec.versions) {
            if let Some(root) = version.root() {
                errors.extend(structural::validate(root, &path.child("schema.openAPIV3Schema")));
            }
        }
        errors
    }
}
