//! CSIDriver, CSINode and CSIStorageCapacity.

use std::collections::{HashMap, HashSet};

use skiff_kube::api::storage::v1::{CSIDriver, CSINode, CSINodeDriver, CSIStorageCapacity};
use skiff_kube::quantity;

use crate::core::scheduling::deprecated_node_label;
use crate::core::volume::{validate_csi_driver_name, validate_token_expiration};
use crate::meta::validate_label_selector;
use crate::prelude::*;

const MAX_NODE_ID_BYTES: usize = 256;
const MIN_UPDATE_PERIOD_SECONDS: i64 = 10;

impl Strategy for CSIDriver {
    fn set_defaults(&mut self) {
        let spec = &mut self.spec;
        spec.attach_required.get_or_insert(true);
        spec.pod_info_on_mount.get_or_insert(false);
        spec.storage_capacity.get_or_insert(false);
        spec.requires_republish.get_or_insert(false);
        spec.se_linux_mount.get_or_insert(false);
        spec.fs_group_policy.get_or_insert_with(|| "ReadWriteOnceWithFSType".into());
        spec.volume_lifecycle_modes.get_or_insert_with(|| vec!["Persistent".into()]);
    }

    fn prepare_for_create(&mut self) {
        // VolumeLimitScaling is off.
        self.spec.prevent_pod_scheduling_if_missing = None;
    }

    fn prepare_for_update(&mut self, old: &Self) {
        if old.spec.prevent_pod_scheduling_if_missing.is_none() {
            self.prepare_for_create();
        }
        // A new CSIDriver has no generation; its first change makes it 1.
        if self.spec != old.spec {
            self.metadata.generation = Some(old.metadata.generation.unwrap_or(0).saturating_add(1));
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        let spec = &self.spec;
        errors.one_of(
            "spec.fsGroupPolicy",
            spec.fs_group_policy.text(),
            &["File", "None", "ReadWriteOnceWithFSType"],
        );
        let mut audiences = HashSet::new();
        for (path, request) in Path::new("spec").items("tokenRequests", &spec.token_requests) {
            match audiences.insert(&request.audience) {
                true => validate_token_expiration(request.expiration_seconds, &path, errors),
                false => errors.duplicate(path.child("audience"), &request.audience),
            }
        }
        for mode in spec.volume_lifecycle_modes.items() {
            errors.one_of("spec.volumeLifecycleModes", mode, &["Persistent", "Ephemeral"]);
        }
        if let Some(period @ ..MIN_UPDATE_PERIOD_SECONDS) = spec.node_allocatable_update_period_seconds {
            let rule = format!("must be greater than or equal to {MIN_UPDATE_PERIOD_SECONDS} seconds");
            errors.invalid("spec.nodeAllocatableUpdatePeriodSeconds", period, rule);
        }
        if let (Some(in_secrets), []) = (spec.service_account_token_in_secrets, spec.token_requests.items()) {
            let rule = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
            errors.invalid("spec.serviceAccountTokenInSecrets", in_secrets, rule);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        let (spec, old) = (&self.spec, &old.spec);
        // The misspelt path is upstream's.
        errors.immutable("spec.attachedRequired", &spec.attach_required, &old.attach_required);
        errors.immutable(
            "spec.volumeLifecycleModes",
            &spec.volume_lifecycle_modes,
            &old.volume_lifecycle_modes,
        );
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let requests = &self.spec.token_requests;
        let are_new = requests.is_some() && old.is_none_or(|old| old.spec.token_requests != *requests);
        let warning = "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to \
                       prevent possible logging of tokens in volume attributes";
        Vec::from_iter(
            (are_new && self.spec.service_account_token_in_secrets.is_none()).then(|| warning.into()),
        )
    }
}

impl Strategy for CSINode {
    fn validate(&self, errors: &mut ErrorList) {
        let mut names = HashSet::new();
        for (path, driver) in Path::new("spec").each("drivers", &self.spec.drivers) {
            validate_node_driver(driver, &path, errors);
            if !names.insert(&driver.name) {
                errors.duplicate(path.child("name"), &driver.name);
            }
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        let old: HashMap<_, _> = old.spec.drivers.iter().map(|driver| (&driver.name, driver)).collect();
        for driver in &self.spec.drivers {
            let is_changed = |old: &&CSINodeDriver| {
                old.node_id != driver.node_id || old.topology_keys != driver.topology_keys
            };
            if old.get(&driver.name).is_some_and(is_changed) {
                errors.invalid("spec.drivers", driver, "field is immutable");
            }
        }
    }
}

fn validate_node_driver(driver: &CSINodeDriver, path: &Path, errors: &mut ErrorList) {
    validate_csi_driver_name(&driver.name, &path.child("name"), errors);
    errors.required_valid(path.child("nodeID"), &driver.node_id, |id| {
        Vec::from_iter(
            (id.len() > MAX_NODE_ID_BYTES).then(|| format!("must be {MAX_NODE_ID_BYTES} characters or less")),
        )
    });
    if let Some(count) = driver.allocatable.as_ref().and_then(|allocatable| allocatable.count) {
        errors.nonnegative(path.child("allocatable.count"), count);
    }
    // Upstream reports topology keys at the driver's path.
    let mut keys = HashSet::new();
    for key in driver.topology_keys.items() {
        if key.is_empty() {
            errors.required(path, "");
        }
        if !keys.insert(key) {
            errors.duplicate(path, key);
        }
        errors.invalid_each(path, key, validation::qualified_name(key));
    }
}

impl Strategy for CSIStorageCapacity {
    fn validate(&self, errors: &mut ErrorList) {
        validate_label_selector(self.node_topology.as_ref(), &Path::new("nodeTopology"), errors);
        let class = &self.storage_class_name;
        errors.invalid_each("storageClassName", class, validation::dns1123_subdomain(class));
        if self.capacity.as_ref().is_some_and(|capacity| quantity::nanos(capacity) < 0) {
            errors.invalid("capacity", &self.capacity, "must be greater than or equal to 0");
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        errors.immutable("nodeTopology", &self.node_topology, &old.node_topology);
        errors.immutable("storageClassName", &self.storage_class_name, &old.storage_class_name);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let Some(selector) = &self.node_topology else { return Vec::new() };
        let expressions = Path::new("nodeTopology").items("matchExpressions", &selector.match_expressions);
        let of_expressions = expressions.filter_map(|(path, expression)| {
            Some(format!("{path}.key: {} is {}", expression.key, deprecated_node_label(&expression.key)?))
        });
        let labels = selector.match_labels.iter().flatten();
        let of_labels = labels.filter_map(|(key, _)| {
            Some(format!("nodeTopology.matchLabels.{key}: {}", deprecated_node_label(key)?))
        });
        of_expressions.chain(of_labels).collect()
    }
}
