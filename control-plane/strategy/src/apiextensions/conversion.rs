//! `spec.conversion` of a CRD. The paths in errors are those of upstream's internal type.
//!
//! Upstream: `validateCustomResourceConversion`.

use std::collections::HashSet;

use x509_parser::pem::Pem;

use super::Crd;
use super::v1::{CustomResourceConversion, WebhookClientConfig};
use crate::admissionregistration::{validate_webhook_service, validate_webhook_url};
use crate::prelude::*;

const CLIENT_CONFIG: &str = "spec.conversion.webhookClientConfig";
const REVIEW_VERSIONS: &str = "spec.conversion.conversionReviewVersions";

pub(super) fn set_defaults(conversion: &mut Option<CustomResourceConversion>) {
    let conversion =
        conversion.get_or_insert_with(|| CustomResourceConversion { strategy: "None".into(), webhook: None });
    conversion
        .webhook
        .take_if(|webhook| webhook.client_config.is_none() && webhook.conversion_review_versions.is_empty());
    if let Some(service) =
        conversion.webhook.as_mut().and_then(|webhook| webhook.client_config.as_mut()?.service.as_mut())
    {
        service.port.get_or_insert(443);
    }
}

impl Crd {
    fn client_config(&self) -> Option<&WebhookClientConfig> {
        self.spec.conversion.as_ref()?.webhook.as_ref()?.client_config.as_ref()
    }

    /// Why the `caBundle` of its conversion webhook has no certificate; `None` if it has, or if it is empty.
    pub fn ca_bundle_problem(&self) -> Option<&'static str> {
        let bundle = self.client_config()?.ca_bundle.as_ref().filter(|bundle| !bundle.0.is_empty())?;
        let mut blocks = Pem::iter_from_buffer(&bundle.0).map_while(Result::ok).peekable();
        if blocks.peek().is_none() {
            return Some("unable to parse bytes as PEM block");
        }
        let has_certificate = blocks.any(|block| block.label == "CERTIFICATE" && block.parse_x509().is_ok());
        (!has_certificate).then_some("no valid certificate authority data seen")
    }
}

pub(super) fn validate(crd: &Crd, old: Option<&Crd>, errors: &mut ErrorList) {
    let Some(CustomResourceConversion { strategy, webhook }) = &crd.spec.conversion else { return };
    if strategy != "None" && crd.preserves_unknown_fields() {
        errors.invalid(
            "spec.conversion.strategy",
            strategy,
            "must be None if spec.preserveUnknownFields is true",
        );
    }
    errors.required_one_of("spec.conversion.strategy", strategy, &["None", "Webhook"]);
    let versions = webhook.as_ref().map_or(&[][..], |webhook| &webhook.conversion_review_versions);
    if strategy != "Webhook" {
        let fields =
            [(CLIENT_CONFIG, crd.client_config().is_some()), (REVIEW_VERSIONS, !versions.is_empty())];
        for (path, _) in fields.into_iter().filter(|(_, is_set)| *is_set) {
            errors.forbidden(path, "should not be set when strategy is not set to Webhook");
        }
        return;
    }
    validate_client_config(crd.client_config(), errors);
    // A new CRD may have a placeholder that a controller replaces; it is not established until then.
    if old.is_some_and(|old| old.is_established() && old.ca_bundle_problem().is_none())
        && let Some(problem) = crd.ca_bundle_problem()
    {
        let bundle = crd.client_config().map(|config| &config.ca_bundle);
        errors.invalid(
            format!("{CLIENT_CONFIG}.caBundle"),
            bundle,
            format!("unable to load root certificates: {problem}"),
        );
    }
    validate_review_versions(versions, errors);
}

fn validate_client_config(config: Option<&WebhookClientConfig>, errors: &mut ErrorList) {
    let path = Path::new(CLIENT_CONFIG);
    match config.map(|config| (&config.url, &config.service)) {
        None => errors.required(path, "required when strategy is set to Webhook"),
        Some((Some(url), None)) => validate_webhook_url(url, &path.child("url"), errors),
        Some((None, Some(service))) => {
            let (url_path, port) = (service.path.as_deref(), service.port.unwrap_or_default());
            // Upstream swaps the two, so a missing name is reported as a missing namespace.
            validate_webhook_service(
                &service.name,
                &service.namespace,
                url_path,
                port,
                &path.child("service"),
                errors,
            );
        }
        Some(_) => errors.required(path, "exactly one of url or service is required"),
    }
}

fn validate_review_versions(versions: &[String], errors: &mut ErrorList) {
    let (path, mut seen) = (Path::new(REVIEW_VERSIONS), HashSet::new());
    for (index, version) in versions.iter().enumerate() {
        match seen.insert(version.as_str()) {
            true => errors.invalid_each(path.index(index), version, validation::dns1035_label(version)),
            false => errors.invalid(path.index(index), version, "duplicate version"),
        }
    }
    if versions.is_empty() {
        errors.required(path, "");
    } else if !seen.contains("v1") && !seen.contains("v1beta1") {
        errors.invalid(path, versions, "must include at least one of v1, v1beta1");
    }
}
