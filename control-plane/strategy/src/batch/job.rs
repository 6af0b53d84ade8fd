//! Jobs: defaults, and the selector that the server generates.

use std::collections::BTreeMap;

use skiff_kube::api::batch::v1::{Job, JobSpec};
use skiff_kube::meta::ObjectMeta;

use super::job_spec::{is_indexed, set_nested_defaults, spec_warnings, validate_spec};
use super::{job_status, job_update};
use crate::apps::{compile_selector, name_warning, template_labels, template_mismatch};
use crate::core::pod;
use crate::prelude::*;

const CONTROLLER_UID: &str = "batch.kubernetes.io/controller-uid";

/// The labels that tie pods to a Job without `manualSelector`.
fn generated_labels(job: &ObjectMeta) -> [(&'static str, &str); 4] {
    let (uid, name) = (job.uid.text(), job.name.text());
    [
        ("controller-uid", uid),
        ("job-name", name),
        (CONTROLLER_UID, uid),
        ("batch.kubernetes.io/job-name", name),
    ]
}

/// A Job without labels has those of its pods.
fn default_labels(metadata: &mut ObjectMeta, spec: &JobSpec) {
    if metadata.labels.as_ref().is_none_or(BTreeMap::is_empty) {
        metadata.labels = template_labels(&spec.template).cloned();
    }
}

impl Strategy for Job {
    const MANAGED_DEFAULTS: Option<fn(&mut Self)> =
        Some(|job| job.spec.iter().for_each(|spec| default_labels(&mut job.metadata, spec)));

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        if spec.parallelism.is_none() {
            spec.parallelism = Some(1);
            spec.completions.get_or_insert(1);
        }
        spec.backoff_limit.get_or_insert(if spec.backoff_limit_per_index.is_some() { i32::MAX } else { 6 });
        spec.completion_mode.get_or_insert_with(|| "NonIndexed".to_owned());
        spec.suspend.get_or_insert(false);
        spec.manual_selector.get_or_insert(false);
        let replacement = if spec.pod_failure_policy.is_some() { "Failed" } else { "TerminatingOrFailed" };
        spec.pod_replacement_policy.get_or_insert_with(|| replacement.to_owned());
        set_nested_defaults(spec);
        // Without a selector the pods' labels are not complete yet.
        if spec.selector.is_some() {
            default_labels(&mut self.metadata, spec);
        }
    }

    fn prepare_for_create(&mut self) {
        let spec = self.spec.get_or_insert_default();
        pod::drop_disabled_template_fields(&mut spec.template, None);
        if spec.manual_selector == Some(true) {
            return;
        }
        let labels = spec.template.metadata.get_or_insert_default().labels.get_or_insert_default();
        // Upstream validates the Job's copy of the labels only if the template came with some.
        let copies = !labels.is_empty() || validation::label_value(self.metadata.name.text()).is_empty();
        for (key, value) in generated_labels(&self.metadata) {
            labels.entry(key.to_owned()).or_insert_with(|| value.to_owned());
        }
        let selected = spec.selector.get_or_insert_default().match_labels.get_or_insert_default();
        selected.entry(CONTROLLER_UID.to_owned()).or_insert_with(|| self.metadata.uid.text().to_owned());
        if copies {
            default_labels(&mut self.metadata, spec);
        }
    }

    fn prepare_for_update(&mut self, old: &Self) {
        let old = old.spec.as_ref().map(|spec| &spec.template);
        pod::drop_disabled_template_fields(&mut self.spec.get_or_insert_default().template, old);
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        validate_selector(&self.metadata, spec, errors);
        validate_spec(spec, &Path::new("spec"), errors);
        if let Some(completions @ 1..) = spec.completions.filter(|_| is_indexed(spec)) {
            let name = self.metadata.name.text();
            let hostname = format!("{name}-{}", completions - 1);
            if !validation::dns1123_label(&hostname).is_empty() {
                let detail = format!("will not able to create pod with invalid DNS label: {hostname}");
                errors.invalid("metadata.name", name, detail);
            }
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        if let (Some(spec), Some(old_spec), Some(old_status)) = (&self.spec, &old.spec, &old.status) {
            job_update::validate(spec, old_spec, old_status, errors);
        }
    }

    fn validate_subresource(&self, old: &Self, _: Subresource, errors: &mut ErrorList) {
        if let (Some(spec), Some(status), Some(old)) = (&self.spec, &self.status, &old.status) {
            job_status::validate(spec, status, old, errors);
        }
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let mut warnings = Vec::from_iter(name_warning(&self.metadata).filter(|_| old.is_none()));
        let old = old.and_then(|old| old.spec.as_ref());
        if let Some(spec) = self.spec.as_ref().filter(|spec| Some(*spec) != old) {
            warnings.extend(spec_warnings(spec, old, &Path::new("spec")));
        }
        warnings
    }
}

fn validate_selector(job: &ObjectMeta, spec: &JobSpec, errors: &mut ErrorList) {
    let Some(selector) = &spec.selector else {
        errors.required("spec.selector", "");
        return template_mismatch(&spec.template, errors);
    };
    let (compiled, labels) = (compile_selector(selector, errors), template_labels(&spec.template));
    if spec.manual_selector != Some(true) {
        let generated = generated_labels(job);
        for (key, expected) in generated {
            let (path, detail) =
                (Path::new("spec.template.metadata.labels").key(key), format!("must be '{expected}'"));
            match labels.and_then(|labels| labels.get(key)) {
                None => errors.required(path, detail),
                Some(value) if value != expected => errors.invalid(path, labels, detail),
                Some(_) => {}
            }
        }
        let generated = BTreeMap::from(generated);
        if compiled.as_ref().is_some_and(|compiled| !compiled.matches(|key| generated.get(key).copied())) {
            errors.invalid("spec.selector", selector, "`selector` not auto-generated");
        }
    }
    if compiled.is_some_and(|compiled| !compiled.matches_set(labels)) {
        template_mismatch(&spec.template, errors);
    }
}
