//! The API group `node.k8s.io`: RuntimeClasses.
//!
//! Upstream: `pkg/apis/node/validation`.

use std::collections::HashSet;

use skiff_kube::api::node::v1::RuntimeClass;

use crate::core::pod;
use crate::core::scheduling::{deprecated_node_label, validate_tolerations};
use crate::meta::validate_labels;
use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<RuntimeClass>()];

impl Strategy for RuntimeClass {
    const STANDARD_FINALIZERS: bool = false;

    fn validate(&self, errors: &mut ErrorList) {
        errors.required_valid("handler", &self.handler, validation::dns1123_label);
        if let Some(overhead) = self.overhead.as_ref().and_then(|overhead| overhead.pod_fixed.as_ref()) {
            pod::validate_overhead(overhead, &Path::new("overhead"), errors);
        }
        let Some(scheduling) = &self.scheduling else { return };
        let path = Path::new("scheduling");
        validate_labels(scheduling.node_selector.as_ref(), &path.child("nodeSelector"), errors);
        validate_tolerations(scheduling.tolerations.items(), &path.child("tolerations"), errors);
        let mut seen = HashSet::new();
        for (path, toleration) in path.items("tolerations", &scheduling.tolerations) {
            if !seen.insert([&toleration.key, &toleration.operator, &toleration.value, &toleration.effect]) {
                errors.duplicate(path, toleration);
            }
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        errors.immutable("handler", &self.handler, &old.handler);
    }

    fn warnings(&self, _: Option<&Self>) -> Vec<String> {
        let selector = self.scheduling.iter().flat_map(|scheduling| &scheduling.node_selector).flatten();
        let messages = selector.filter_map(|(key, _)| deprecated_node_label(key));
        messages.map(|message| format!("scheduling.nodeSelector: {message}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, update};

    #[test]
    fn the_handler_is_a_fixed_label_and_tolerations_are_a_set() {
        let class = "{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: a}, handler: runc}";
        assert_errors(
            class,
            &[
                ("{handler: a.b}", "handler: FieldValueInvalid"),
                ("{overhead: {podFixed: {cpu: -1}}}", "overhead.limits[cpu]: FieldValueInvalid"),
                (
                    "{scheduling: {tolerations: [{key: a}, {key: a}]}}",
                    "scheduling.tolerations[1]: FieldValueDuplicate",
                ),
            ],
        );
        assert_eq!(update(class, "{handler: crun}").errors, ["handler: FieldValueInvalid"]);
    }
}
