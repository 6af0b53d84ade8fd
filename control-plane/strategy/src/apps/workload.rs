//! Rules that the kinds with a pod template share.

use std::collections::BTreeMap;

use skiff_kube::core::PodTemplateSpec;
use skiff_kube::meta::ObjectMeta;

use crate::core::pod;
use crate::prelude::*;

/// The labels of a pod template.
pub(crate) fn template_labels(template: &PodTemplateSpec) -> Option<&BTreeMap<String, String>> {
    template.metadata.as_ref()?.labels.as_ref()
}

/// The restart policy of a pod template.
pub(crate) fn restart_policy(template: &PodTemplateSpec) -> &str {
    template.spec.as_ref().map_or("", |spec| spec.restart_policy.text())
}

/// Validates that none of the fields at `path` is negative.
pub(crate) fn validate_counts(path: &Path, counts: &[(&str, Option<i32>)], errors: &mut ErrorList) {
    for (field, count) in counts {
        errors.nonnegative(path.child(field), count.unwrap_or(0));
    }
}

/// Validates `spec.template` of a kind that keeps its pods running.
pub(super) fn validate_template(template: &PodTemplateSpec, kind: &str, errors: &mut ErrorList) {
    pod::validate_template(template, &Path::new("spec.template"), errors);
    validate_long_running(template, kind, errors);
}

/// Validates that the pods of `spec.template` never end by themselves.
pub(super) fn validate_long_running(template: &PodTemplateSpec, kind: &str, errors: &mut ErrorList) {
    errors.one_of("spec.template.spec.restartPolicy", restart_policy(template), &["Always"]);
    if template.spec.as_ref().is_some_and(|spec| spec.active_deadline_seconds.is_some()) {
        let detail = format!("activeDeadlineSeconds in {kind} is not Supported");
        errors.forbidden("spec.template.spec.activeDeadlineSeconds", detail);
    }
}

/// The warning about a name that is no DNS label, which the names of the object's pods begin with.
pub(crate) fn name_warning(metadata: &ObjectMeta) -> Option<String> {
    let problems = validation::dns1123_label(metadata.name.text());
    let advice = "this is used in Pod names and hostnames, which can result in surprising behavior; a DNS label is \
                  recommended";
    (!problems.is_empty()).then(|| format!("metadata.name: {advice}: [{}]", problems.join(" ")))
}

/// The warnings about the name and `spec.template` of a new object, or the template of one with a new generation.
pub(super) fn warnings<'a, T: Strategy>(
    new: &'a T,
    old: Option<&'a T>,
    template: fn(&'a T) -> Option<&'a PodTemplateSpec>,
) -> Vec<String> {
    let mut warnings = Vec::from_iter(name_warning(new.metadata()).filter(|_| old.is_none()));
    if let Some(new_template) = template(new)
        && old.is_none_or(|old| old.metadata().generation != new.metadata().generation)
    {
        warnings.extend(pod::template_warnings(
            new_template,
            old.and_then(template),
            &Path::new("spec.template"),
        ));
    }
    warnings
}
