//! ServiceAccounts.
//!
//! Upstream: `pkg/registry/core/serviceaccount`.

use skiff_kube::core::{ObjectReference, ServiceAccount};

use crate::prelude::*;

const ENFORCE_MOUNTABLE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";

impl Strategy for ServiceAccount {
    fn prepare_for_create(&mut self) {
        for secret in self.secrets.items_mut() {
            *secret = ObjectReference { name: secret.name.take(), ..ObjectReference::default() };
        }
    }

    fn prepare_for_update(&mut self, _old: &Self) {
        self.prepare_for_create();
    }

    fn validate(&self, _errors: &mut ErrorList) {}

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let enforces = |account: &Self| {
            account
                .metadata
                .annotations
                .as_ref()
                .is_some_and(|all| all.contains_key(ENFORCE_MOUNTABLE_SECRETS))
        };
        if !enforces(self) || old.is_some_and(enforces) {
            return Vec::new();
        }
        vec![format!(
            "metadata.annotations[{ENFORCE_MOUNTABLE_SECRETS}]: deprecated in v1.32+; prefer separate namespaces to \
             isolate access to mounted secrets"
        )]
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{create, update, yaml};

    #[test]
    fn secrets_are_only_named_and_the_deprecated_annotation_warns_once() {
        let account = "{apiVersion: v1, kind: ServiceAccount, secrets: [{name: s, namespace: other}],
            metadata: {name: a, annotations: {kubernetes.io/enforce-mountable-secrets: 'true'}}}";
        let created = create(account);
        assert_eq!((&created.object["secrets"], created.warnings.len()), (&yaml("[{name: s}]"), 1));
        assert_eq!(update(account, "{}").warnings, [""; 0]);
    }
}
