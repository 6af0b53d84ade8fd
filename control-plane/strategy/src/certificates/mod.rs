//! CertificateSigningRequests (CSRs). The API server's admission sets the requester.
//!
//! Upstream: `pkg/apis/certificates` and `pkg/registry/certificates/certificates`.

mod status;

use std::collections::HashSet;

use skiff_kube::api::certificates::v1::CertificateSigningRequest;
use skiff_kubeapis::certificates::{CertificateRequest, LEGACY_UNKNOWN};

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<CertificateSigningRequest>()];

const MIN_EXPIRATION_SECONDS: i32 = 600;
const MAX_DOMAIN_BYTES: usize = 253;
const MAX_SIGNER_NAME_BYTES: usize = 571;
#[rustfmt::skip]
const USAGES: &[&str] = &[
    "any", "cert sign", "client auth", "code signing", "content commitment", "crl sign", "data encipherment",
    "decipher only", "digital signature", "email protection", "encipher only", "ipsec end system", "ipsec tunnel",
    "ipsec user", "key agreement", "key encipherment", "microsoft sgc", "netscape sgc", "ocsp signing", "s/mime",
    "server auth", "signing", "timestamping",
];

impl Strategy for CertificateSigningRequest {
    const NAME: NameFormat = validation::path_segment_name;

    fn prepare_for_update(&mut self, old: &Self) {
        self.spec = old.spec.clone();
    }

    fn prepare_for_subresource(&mut self, old: &Self, subresource: Subresource) {
        status::prepare(self, old, subresource);
    }

    fn validate(&self, errors: &mut ErrorList) {
        let (spec, path) = (&self.spec, Path::new("spec"));
        if let Err(problem) = CertificateRequest::parse(&spec.request.0) {
            errors.invalid(path.child("request"), &spec.request, problem);
        }
        if spec.usages.items().is_empty() {
            errors.required(path.child("usages"), "");
        }
        let mut usages = HashSet::new();
        for (path, usage) in path.items("usages", &spec.usages) {
            errors.one_of(&path, usage, USAGES);
            if !usages.insert(usage) {
                errors.duplicate(path, usage);
            }
        }
        match spec.signer_name.as_str() {
            LEGACY_UNKNOWN => {
                errors.invalid(
                    "spec.signerName",
                    LEGACY_UNKNOWN,
                    "the legacy signerName is not allowed via this API version",
                );
            }
            name => validate_signer_name(name, &path.child("signerName"), errors),
        }
        if let Some(seconds) = spec.expiration_seconds.filter(|seconds| *seconds < MIN_EXPIRATION_SECONDS) {
            let detail = "may not specify a duration less than 600 seconds (10 minutes)";
            errors.invalid(path.child("expirationSeconds"), seconds, detail);
        }
    }

    /// Only the metadata can change.
    fn validate_update(&self, _old: &Self, _errors: &mut ErrorList) {}

    fn validate_subresource(&self, old: &Self, subresource: Subresource, errors: &mut ErrorList) {
        status::validate(self, old, subresource, errors);
    }
}

/// Validates the name of a signer: `example.com/signer-name`.
pub(crate) fn validate_signer_name(name: &str, path: &Path, errors: &mut ErrorList) {
    if name.is_empty() {
        return errors.required(path, "");
    }
    let Some((domain, rest)) = name.split_once('/').filter(|(_, rest)| !rest.contains('/')) else {
        let detail = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        return errors.invalid(path, name, detail);
    };
    if domain.len() > MAX_DOMAIN_BYTES {
        errors.too_long(path, MAX_DOMAIN_BYTES);
    }
    validate_signer_labels(domain, validation::dns1123_label, path, errors);
    if !domain.contains('.') {
        errors.invalid(path, domain, "should be a domain with at least two segments separated by dots");
    }
    validate_signer_labels(rest, validation::dns1123_subdomain, path, errors);
    if name.len() > MAX_SIGNER_NAME_BYTES {
        errors.too_long(path, MAX_SIGNER_NAME_BYTES);
    }
}

/// Reports the first invalid label of a dotted name.
fn validate_signer_labels(name: &str, format: NameFormat, path: &Path, errors: &mut ErrorList) {
    if let Some(label) = name.split('.').find(|label| !format(label).is_empty()) {
        for problem in format(label) {
            errors.invalid(path, name, format_args!("validating label {label:?}: {problem}"));
        }
    }
}
