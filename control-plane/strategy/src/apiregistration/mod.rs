//! APIServices.
//!
//! Upstream: `k8s.io/kube-aggregator/pkg/apis/apiregistration`.

use skiff_kube::kube_aggregator::pkg::apis::apiregistration::v1::{
    APIService, APIServiceCondition, APIServiceSpec, APIServiceStatus,
};

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<APIService>()];

impl Strategy for APIService {
    const NAME: NameFormat = validation::path_segment_name;
    const STANDARD_FINALIZERS: bool = false;

    fn set_defaults(&mut self) {
        if let Some(service) = self.spec.as_mut().and_then(|spec| spec.service.as_mut()) {
            service.port.get_or_insert(443);
        }
    }

    fn prepare_for_create(&mut self) {
        if self.spec.as_ref().is_none_or(|spec| spec.service.is_none()) {
            let available = APIServiceCondition {
                type_: "Available".to_owned(),
                status: "True".to_owned(),
                last_transition_time: Some(skiff_kube::now()),
                reason: Some("Local".to_owned()),
                message: Some("Local APIServices are always available".to_owned()),
            };
            self.status = Some(APIServiceStatus { conditions: Some(vec![available]) });
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return errors.required("spec", "") };
        let (name, group, version) = (self.metadata.name.text(), spec.group.text(), spec.version.text());
        let expected = format!("{version}.{group}");
        if name != expected && !name.is_empty() {
            errors.invalid(
                "metadata.name",
                name,
                format!("must be `spec.version+\".\"+spec.group`: {expected:?}"),
            );
        }
        match (group, version) {
            ("", "v1") => {}
            ("", _) => {
                errors.required("spec.group", "only v1 may have an empty group and it better be legacy kube")
            }
            _ => errors.invalid_each("spec.group", group, validation::dns1123_subdomain(group)),
        }
        errors.invalid_each("spec.version", version, validation::dns1035_label(version));
        for (path, priority, max) in [
            ("spec.groupPriorityMinimum", spec.group_priority_minimum, 20_000),
            ("spec.versionPriority", spec.version_priority, 1000),
        ] {
            if !(1..=max).contains(&priority) {
                errors.invalid(path, priority, format!("must be positive and less than {max}"));
            }
        }
        validate_backend(spec, errors);
    }

    fn validate_subresource(&self, _old: &Self, _subresource: Subresource, errors: &mut ErrorList) {
        let Some(status) = &self.status else { return };
        for (path, condition) in Path::new("status").items("conditions", &status.conditions) {
            errors.one_of(path.child("status"), &condition.status, &["True", "False", "Unknown"]);
        }
    }
}

fn validate_backend(spec: &APIServiceSpec, errors: &mut ErrorList) {
    let bundle_bytes = spec.ca_bundle.as_ref().map_or(0, |bundle| bundle.0.len());
    let is_insecure = spec.insecure_skip_tls_verify == Some(true);
    let Some(service) = &spec.service else {
        if bundle_bytes > 0 {
            errors.invalid(
                "spec.caBundle",
                format!("{bundle_bytes} bytes"),
                "local APIServices may not have a caBundle",
            );
        }
        if is_insecure {
            errors.invalid(
                "spec.insecureSkipTLSVerify",
                true,
                "local APIServices may not have insecureSkipTLSVerify",
            );
        }
        return;
    };
    for (path, value) in
        [("spec.service.namespace", &service.namespace), ("spec.service.name", &service.name)]
    {
        if value.text().is_empty() {
            errors.required(path, "");
        }
    }
    let port = service.port.unwrap_or(0);
    for problem in validation::port_number(port) {
        errors.invalid("spec.service.port", port, format!("port is not valid: {problem}"));
    }
    if is_insecure && bundle_bytes > 0 {
        errors.invalid("spec.insecureSkipTLSVerify", true, "may not be true if caBundle is present");
    }
}
