//! MutatingWebhookConfiguration and ValidatingWebhookConfiguration.

use std::collections::HashSet;

use super::api::{
    MutatingWebhook, MutatingWebhookConfiguration, ValidatingWebhook, ValidatingWebhookConfiguration,
};
use super::client_config::validate_client_config;
use super::expressions::{validate_keeping_expressions, validate_match_conditions};
use super::match_resources::validate_rule;
use super::{FAILURE_POLICIES, MATCH_POLICIES, REINVOCATION_POLICIES, default_to, static_suffix_warnings};
use crate::meta::validate_label_selector;
use crate::prelude::*;

/// Sets the defaults that the two structs of webhooks share.
macro_rules! default_webhook {
    ($webhook:expr) => {
        default_to(&mut $webhook.failure_policy, "Fail");
        default_to(&mut $webhook.match_policy, "Equivalent");
        $webhook.namespace_selector.get_or_insert_default();
        $webhook.object_selector.get_or_insert_default();
        $webhook.timeout_seconds.get_or_insert(10);
        if let Some(service) = &mut $webhook.client_config.service {
            service.port.get_or_insert(443);
        }
        $webhook.rules.items_mut().iter_mut().for_each(|rule| default_to(&mut rule.scope, "*"));
    };
}

impl Strategy for ValidatingWebhookConfiguration {
    const STANDARD_FINALIZERS: bool = false;

    fn set_defaults(&mut self) {
        for webhook in self.webhooks.items_mut() {
            default_webhook!(webhook);
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        validate_webhooks(self.webhooks.items(), errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        validate_keeping_expressions(self, old, errors);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        static_suffix_warnings(&self.metadata)
    }
}

impl Strategy for MutatingWebhookConfiguration {
    const STANDARD_FINALIZERS: bool = false;

    fn set_defaults(&mut self) {
        for webhook in self.webhooks.items_mut() {
            default_webhook!(webhook);
            default_to(&mut webhook.reinvocation_policy, "Never");
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        validate_webhooks(
            &self.webhooks.items().iter().cloned().map(shared_fields).collect::<Vec<_>>(),
            errors,
        );
        for (path, webhook) in Path::default().items("webhooks", &self.webhooks) {
            errors.one_of(
                path.child("reinvocationPolicy"),
                webhook.reinvocation_policy.text(),
                REINVOCATION_POLICIES,
            );
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        validate_keeping_expressions(self, old, errors);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        static_suffix_warnings(&self.metadata)
    }
}

fn shared_fields(webhook: MutatingWebhook) -> ValidatingWebhook {
    ValidatingWebhook {
        admission_review_versions: webhook.admission_review_versions,
        client_config: webhook.client_config,
        failure_policy: webhook.failure_policy,
        match_conditions: webhook.match_conditions,
        match_policy: webhook.match_policy,
        name: webhook.name,
        namespace_selector: webhook.namespace_selector,
        object_selector: webhook.object_selector,
        rules: webhook.rules,
        side_effects: webhook.side_effects,
        timeout_seconds: webhook.timeout_seconds,
    }
}

fn validate_webhooks(webhooks: &[ValidatingWebhook], errors: &mut ErrorList) {
    let mut names = HashSet::new();
    for (path, webhook) in Path::default().each("webhooks", webhooks) {
        validate_webhook(webhook, &path, errors);
        validate_review_versions(
            &webhook.admission_review_versions,
            &path.child("admissionReviewVersions"),
            errors,
        );
        if !webhook.name.is_empty() && !names.insert(&webhook.name) {
            errors.duplicate(path.child("name"), &webhook.name);
        }
    }
}

fn validate_webhook(webhook: &ValidatingWebhook, path: &Path, errors: &mut ErrorList) {
    validation::validate_fully_qualified_name(&webhook.name, path.child("name"), errors);
    for (path, rule) in path.items("rules", &webhook.rules) {
        validate_rule(rule, &path, errors);
    }
    errors.one_of(path.child("failurePolicy"), webhook.failure_policy.text(), FAILURE_POLICIES);
    errors.one_of(path.child("matchPolicy"), webhook.match_policy.text(), MATCH_POLICIES);
    match webhook.side_effects.as_str() {
        "" => errors.required(path.child("sideEffects"), "must specify one of None, NoneOnDryRun"),
        class => errors.one_of(path.child("sideEffects"), class, &["None", "NoneOnDryRun"]),
    }
    if let Some(seconds) = webhook.timeout_seconds.filter(|seconds| !(1..=30).contains(seconds)) {
        errors.invalid(
            path.child("timeoutSeconds"),
            seconds,
            "the timeout value must be between 1 and 30 seconds",
        );
    }
    validate_label_selector(webhook.namespace_selector.as_ref(), &path.child("namespaceSelector"), errors);
    validate_label_selector(webhook.object_selector.as_ref(), &path.child("objectSelector"), errors);
    validate_client_config(&webhook.client_config, &path.child("clientConfig"), errors);
    validate_match_conditions(webhook.match_conditions.items(), false, path, errors);
}

fn validate_review_versions(versions: &[String], path: &Path, errors: &mut ErrorList) {
    if versions.is_empty() {
        return errors.required(path, "must specify one of v1, v1beta1");
    }
    let mut seen = HashSet::new();
    for (index, version) in versions.iter().enumerate() {
        match seen.insert(version.as_str()) {
            true => errors.invalid_each(path.index(index), version, validation::dns1035_label(version)),
            false => errors.invalid(path.index(index), version, "duplicate version"),
        }
    }
    if !seen.contains("v1") && !seen.contains("v1beta1") {
        errors.invalid(path, versions, "must include at least one of v1, v1beta1");
    }
}
