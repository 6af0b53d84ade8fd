//! Nodes. Taints and swap are reported under `metadata`, as upstream does.
//!
//! Upstream: `pkg/registry/core/node`, and `ValidateNode` in `pkg/apis/core/validation`.

use std::collections::HashSet;

use serde::Deserialize;
use serde_json::json;
use skiff_apimachinery::field::ErrorType;
use skiff_kube::Object;
use skiff_kube::core::{Node, NodeConfigSource, NodeSpec, NodeStatus, Taint};
use skiff_kube::meta::OwnerReference;

use super::pod::{set_resource_list_defaults, validate_resource_quantity};
use crate::prelude::*;

const TAINTS_ANNOTATION: &str = "scheduler.alpha.kubernetes.io/taints";
const AVOID_PODS_ANNOTATION: &str = "scheduler.alpha.kubernetes.io/preferAvoidPods";
const MAX_FEATURE_BYTES: usize = 253;

impl Strategy for Node {
    fn set_defaults(&mut self) {
        if let Some(spec) = &mut self.spec {
            // Old clients know only `podCIDR`, so it wins.
            match (&spec.pod_cidr, spec.pod_cidrs.items().first()) {
                (Some(cidr), first) if first != Some(cidr) => spec.pod_cidrs = Some(vec![cidr.clone()]),
                (_, first) => spec.pod_cidr = first.cloned(),
            }
        }
        if let Some(status) = &mut self.status {
            set_resource_list_defaults(&mut status.capacity);
            set_resource_list_defaults(&mut status.allocatable);
            if status.allocatable.is_none() {
                status.allocatable.clone_from(&status.capacity);
            }
        }
    }

    // Dynamic kubelet configuration is removed: only a Node that has its fields keeps them.
    fn prepare_for_create(&mut self) {
        self.spec.get_or_insert_default().config_source = None;
        self.status.get_or_insert_default().config = None;
    }

    fn prepare_for_update(&mut self, old: &Self) {
        if old.spec.as_ref().is_none_or(|spec| spec.config_source.is_none()) {
            self.spec.get_or_insert_default().config_source = None;
        }
    }

    fn prepare_for_subresource(&mut self, old: &Self, _subresource: Subresource) {
        if old.status.as_ref().is_none_or(|status| status.config.is_none()) {
            self.status.get_or_insert_default().config = None;
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        validate_annotations(self, errors);
        if let Some(spec) = &self.spec {
            validate_taints(spec.taints.items(), &Path::new("metadata"), "taints", errors);
        }
        if let Some(status) = &self.status {
            validate_status(status, errors);
            let swap = status.node_info.as_ref().and_then(|info| info.swap.as_ref()?.capacity);
            if let Some(capacity) = swap.filter(|capacity| *capacity <= 0) {
                errors.invalid("metadata.nodeSwapStatus.capacity", capacity, "must be greater than 0");
            }
        }
        if let Some(spec) = &self.spec {
            validate_pod_cidrs(spec.pod_cidrs.items(), errors);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        if let (Some(spec), Some(old)) = (&self.spec, &old.spec) {
            validate_spec_update(spec, old, errors);
        }
    }

    fn validate_subresource(&self, _old: &Self, _subresource: Subresource, errors: &mut ErrorList) {
        validate_annotations(self, errors);
        let Some(status) = &self.status else { return };
        validate_status(status, errors);
        let mut seen = HashSet::new();
        for (path, address) in Path::new("status").items("addresses", &status.addresses) {
            if !seen.insert((&address.type_, &address.address)) {
                errors.duplicate(path, json!({"Type": address.type_, "Address": address.address}));
            }
        }
        let Some(config) = &status.config else { return };
        let sources = [
            ("assigned", &config.assigned),
            ("active", &config.active),
            ("lastKnownGood", &config.last_known_good),
        ];
        for (field, source) in sources {
            validate_config_source(source.as_ref(), true, &Path::new("status.config").child(field), errors);
        }
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let Some(spec) = &self.spec else { return Vec::new() };
        let mut warnings = Vec::new();
        if spec.config_source.is_some() {
            warnings.push("spec.configSource: the feature is removed".to_owned());
        }
        if spec.external_id.is_some() {
            warnings
                .push("spec.externalID: this field is deprecated, and is unused by Kubernetes".to_owned());
        }
        let cidrs = Path::new("spec").items("podCIDRs", &spec.pod_cidrs);
        warnings.extend(cidrs.flat_map(|(path, cidr)| validation::cidr_warnings(cidr, path)));
        warnings
    }
}

fn validate_spec_update(spec: &NodeSpec, old: &NodeSpec, errors: &mut ErrorList) {
    let set_once = [
        ("spec.podCIDRs", "podCIDR", old.pod_cidrs.is_some() && spec.pod_cidrs != old.pod_cidrs),
        ("spec.providerID", "providerID", old.provider_id.is_some() && spec.provider_id != old.provider_id),
    ];
    for (path, name, _) in set_once.iter().filter(|(.., changed)| *changed) {
        errors.forbidden(path, format!("node updates may not change {name} except from \"\" to valid"));
    }
    validate_config_source(spec.config_source.as_ref(), false, &Path::new("spec.configSource"), errors);
    if spec.external_id != old.external_id {
        errors.forbidden("spec.externalID", "may not be updated");
    }
}

fn validate_pod_cidrs(cidrs: &[String], errors: &mut ErrorList) {
    for (path, cidr) in Path::new("spec").each("podCIDRs", cidrs) {
        validation::validate_legacy_cidr(cidr, path, errors);
    }
    if cidrs.len() < 2 {
        return;
    }
    let families: Result<Vec<bool>, usize> = (cidrs.iter().enumerate())
        .map(|(index, cidr)| {
            validation::parse_cidr_sloppy(cidr).map(|cidr| cidr.addr().is_ipv4()).ok_or(index)
        })
        .collect();
    if let Some((index, cidr)) = families.as_ref().err().and_then(|index| Some((index, cidrs.get(*index)?))) {
        let detail = format!(
            "invalid PodCIDRs. failed to check with dual stack with error:invalid CIDR[{index}]: <nil> (invalid CIDR \
             address: {cidr})"
        );
        errors.add(ErrorType::Internal, "spec.podCIDRs", detail);
    }
    if !matches!(families.as_deref(), Ok([first, second]) if first != second) {
        errors.invalid("spec.podCIDRs", cidrs, "may specify no more than one CIDR for each IP family");
    }
}

/// Validates the taints in the field `name` of `parent`.
fn validate_taints(taints: &[Taint], parent: &Path, name: &str, errors: &mut ErrorList) {
    let mut seen = HashSet::new();
    for (path, Taint { key, value, effect, time_added }) in parent.each(name, taints) {
        errors.invalid_each(path.child("key"), key, validation::qualified_name(key));
        let problems = validation::label_value(value.text());
        if !problems.is_empty() {
            errors.invalid(path.child("value"), value, problems.join(";"));
        }
        errors.required_one_of(
            path.child("effect"),
            effect,
            &["NoSchedule", "PreferNoSchedule", "NoExecute"],
        );
        if !seen.insert((key, effect)) {
            let taint = json!({"Key": key, "Value": value.text(), "Effect": effect, "TimeAdded": time_added});
            errors.add_with_value(
                ErrorType::Duplicate,
                path,
                taint,
                "taints must be unique by key and effect pair",
            );
        }
    }
}

/// The value of the `preferAvoidPods` annotation.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AvoidPods {
    prefer_avoid_pods: Option<Vec<AvoidPodsEntry>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AvoidPodsEntry {
    pod_signature: Option<PodSignature>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodSignature {
    pod_controller: Option<OwnerReference>,
}

fn validate_annotations(node: &Node, errors: &mut ErrorList) {
    let path = Path::new("metadata.annotations");
    let json = |key| node.annotation(key).filter(|json| !json.is_empty()).unwrap_or("null");
    match serde_json::from_str::<Option<Vec<Taint>>>(json(TAINTS_ANNOTATION)) {
        Ok(taints) => validate_taints(taints.items(), &path, TAINTS_ANNOTATION, errors),
        Err(error) => errors.invalid(&path, TAINTS_ANNOTATION, error),
    }
    let entries = match serde_json::from_str::<Option<AvoidPods>>(json(AVOID_PODS_ANNOTATION)) {
        Ok(avoid) => avoid.and_then(|avoid| avoid.prefer_avoid_pods),
        Err(error) => return errors.invalid(path.child("AvoidPods"), AVOID_PODS_ANNOTATION, error),
    };
    for (path, entry) in path.items(AVOID_PODS_ANNOTATION, &entries) {
        match entry.pod_signature.as_ref().and_then(|signature| signature.pod_controller.as_ref()) {
            None => errors.required(path.child("PodSignature"), ""),
            Some(owner) if owner.controller == Some(true) => {}
            Some(_) => {
                errors.invalid(
                    path.child("PodSignature.PodController.Controller"),
                    false,
                    "must point to a controller",
                );
            }
        }
    }
}

/// The rules of the status that every write checks.
fn validate_status(status: &NodeStatus, errors: &mut ErrorList) {
    for (field, resources) in
        [("status.capacity", &status.capacity), ("status.allocatable", &status.allocatable)]
    {
        for (name, quantity) in resources.iter().flatten() {
            validate_resource_quantity(name, quantity, &Path::new(field).child(name), errors);
        }
    }
    let mut previous: Option<&String> = None;
    for (path, feature) in Path::new("status").items("declaredFeatures", &status.declared_features) {
        match previous.replace(feature) {
            Some(previous) if previous == feature => errors.duplicate(&path, feature),
            Some(previous) if previous > feature => {
                errors.invalid(&path, feature, "list must be sorted alphabetically")
            }
            _ => {}
        }
        if let Some(problem) = feature_name_problem(feature) {
            errors.invalid(path, feature, format!("invalid feature name {feature:?}: {problem}"));
        }
    }
}

fn feature_name_problem(name: &str) -> Option<String> {
    if name.len() > MAX_FEATURE_BYTES {
        return Some(format!("must be no more than {MAX_FEATURE_BYTES} characters"));
    }
    let is_segment = |segment: &str| {
        segment.starts_with(|c: char| c.is_ascii_alphabetic())
            && segment.chars().all(|c| c.is_ascii_alphanumeric())
    };
    let is_valid = name.starts_with(|c: char| c.is_ascii_uppercase()) && name.split('/').all(is_segment);
    let rule = "must start with an UpperCamelCase segment, with subsequent segments separated by '/' (e.g., MyFeature \
                or MyFeature/mySubFeature), and contain only alphanumeric characters and slashes";
    (!is_valid).then(|| rule.to_owned())
}

/// A source names one version of its ConfigMap in the status, and none in the spec.
fn validate_config_source(
    source: Option<&NodeConfigSource>,
    in_status: bool,
    path: &Path,
    errors: &mut ErrorList,
) {
    let Some(source) = source else { return };
    let Some(map) = &source.config_map else {
        return errors.invalid(
            path,
            json!({"ConfigMap": null}),
            "exactly one reference subfield must be non-nil",
        );
    };
    let path = path.child("configMap");
    for (field, value) in [("uid", &map.uid), ("resourceVersion", &map.resource_version)] {
        match (in_status, value) {
            (true, None) => errors.required(path.child(field), ""),
            (false, Some(_)) => {
                errors.forbidden(path.child(field), format!("{field} must not be set in spec"))
            }
            _ => {}
        }
    }
    errors.required_valid(path.child("namespace"), &map.namespace, validation::dns1123_label);
    errors.required_valid(path.child("name"), &map.name, validation::dns1123_subdomain);
    errors.required_valid(
        path.child("kubeletConfigKey"),
        &map.kubelet_config_key,
        validation::config_map_key,
    );
}

#[cfg(test)]
mod tests {
    use crate::Subresource::Status;
    use crate::testing::{assert_errors, create, update, update_subresource, yaml};

    const NODE: &str = "{apiVersion: v1, kind: Node, metadata: {name: a}, spec: {podCIDR: 10.42.0.0/24},
        status: {capacity: {pods: '110'}}}";

    #[test]
    fn pod_cidrs_and_allocatable_are_derived() {
        let node = create(NODE).object;
        assert_eq!(node["spec"]["podCIDRs"], yaml("[10.42.0.0/24]"));
        assert_eq!(node["status"]["allocatable"], yaml("{pods: '110'}"));
    }

    #[test]
    fn a_new_node_is_validated() {
        assert_errors(
            NODE,
            &[
                ("{spec: {taints: [{key: a}]}}", "metadata.taints[0].effect: FieldValueRequired"),
                (
                    "{spec: {taints: [{key: a, effect: NoExecute}, {key: a, value: b, effect: NoExecute}]}}",
                    "metadata.taints[1]: FieldValueDuplicate",
                ),
                ("{spec: {podCIDR: 10.42.0.1/24}}", "spec.podCIDRs[0]: FieldValueInvalid"),
                ("{spec: {podCIDRs: [10.42.0.0/24, 'fd00::/64']}}", ""),
                ("{spec: {podCIDRs: [10.42.0.0/24, 10.42.1.0/24]}}", "spec.podCIDRs: FieldValueInvalid"),
                ("{status: {declaredFeatures: [B/c, A]}}", "status.declaredFeatures[1]: FieldValueInvalid"),
                (
                    "{metadata: {annotations: {scheduler.alpha.kubernetes.io/taints: x}}}",
                    "metadata.annotations: FieldValueInvalid",
                ),
            ],
        );
    }

    #[test]
    fn updates_are_validated() {
        assert_eq!(update(NODE, "{spec: {providerID: 'a://b'}}").errors, [""; 0]);
        assert_eq!(
            update(NODE, "{spec: {podCIDR: 10.42.1.0/24}}").errors,
            ["spec.podCIDRs: FieldValueForbidden"]
        );
        let twice = "{status: {addresses: [{type: Hostname, address: a}, {type: Hostname, address: a}]}}";
        assert_eq!(
            update_subresource(NODE, twice, Status).errors,
            ["status.addresses[1]: FieldValueDuplicate"]
        );
    }
}
