//! Validation of object names, CertificateSigningRequests and APIServices, after the schema has been checked.

use std::net::IpAddr;

use serde_json::Value;

use crate::error::Cause;
use crate::object;
use crate::signing::Requested;

/// The format of object names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Names {
    /// An RFC 1123 subdomain.
    Subdomain,
    /// An RFC 1123 label.
    Label,
    /// Any valid path segment.
    Path,
    /// An IP address in canonical form.
    Address,
}

const LABEL: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and \
                     must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used \
                     for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";
const SUBDOMAIN: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or \
                         '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used \
                         for validation is \
                         '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";

impl Names {
    /// Why a name is invalid; `None` if it is valid.
    #[must_use]
    pub fn problem(self, name: &str) -> Option<String> {
        match self {
            Names::Subdomain if name.len() > 253 => Some("must be no more than 253 characters".to_owned()),
            Names::Subdomain => (!name.split('.').all(is_label)).then(|| SUBDOMAIN.to_owned()),
            Names::Label if name.len() > 63 => Some("must be no more than 63 characters".to_owned()),
            Names::Label => (!is_label(name)).then(|| LABEL.to_owned()),
            Names::Path => match name {
                "." | ".." => Some(format!("may not be '{name}'")),
                _ => ['/', '%'].iter().find(|c| name.contains(**c)).map(|c| format!("may not contain '{c}'")),
            },
            Names::Address => match name.parse::<IpAddr>() {
                Ok(address) if address.to_string() == name => None,
                Ok(address) => Some(format!("must be in canonical form (\"{address}\")")),
                Err(_) => Some("must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)".to_owned()),
            },
        }
    }
}

fn is_label(text: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    !text.is_empty() && text.bytes().all(inner) && !text.starts_with('-') && !text.ends_with('-')
}

/// Validates a CertificateSigningRequest: its request, usages and signer.
pub(super) fn signing_request(request: &Value, old: Option<&Value>) -> Vec<Cause> {
    // The spec is immutable.
    if old.is_some() {
        return Vec::new();
    }
    let mut causes = Vec::new();
    let spec = &request["spec"];
    if let Err(problem) = Requested::of(request) {
        causes.push(Cause::invalid("spec.request", &spec["request"], problem));
    }
    if spec["usages"].as_array().is_none_or(Vec::is_empty) {
        causes.push(Cause::required("spec.usages", ""));
    }
    let signer = object::text(spec, "signerName");
    match signer.split_once('/') {
        _ if signer.is_empty() => causes.push(Cause::required("spec.signerName", "")),
        Some((domain, path)) if domain.contains('.') && !path.is_empty() => {}
        _ => {
            let why = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
            causes.push(Cause::invalid("spec.signerName", &signer.into(), why));
        }
    }
    if spec["expirationSeconds"].as_i64().is_some_and(|seconds| seconds < 600) {
        let why = "may not specify a duration less than 600 seconds (10 minutes)";
        causes.push(Cause::invalid("spec.expirationSeconds", &spec["expirationSeconds"], why));
    }
    causes
}

/// Validates an APIService: its name matches its group and version, and it is either local or backed by a Service.
pub(super) fn api_service(service: &Value, _: Option<&Value>) -> Vec<Cause> {
    let (spec, mut causes) = (&service["spec"], Vec::new());
    let (group, version) = (object::text(spec, "group"), object::text(spec, "version"));
    let (name, wanted) = (&service["metadata"]["name"], format!("{version}.{group}"));
    if *name != *wanted {
        let why = format!("must be `spec.version+\".\"+spec.group`: {wanted:?}");
        causes.push(Cause::invalid("metadata.name", name, why));
    }
    for (field, most) in [("groupPriorityMinimum", 20_000), ("versionPriority", 1_000)] {
        if !spec[field].as_i64().is_some_and(|value| (1..=most).contains(&value)) {
            let why = format!("must be positive and less than or equal to {most}");
            causes.push(Cause::invalid(format!("spec.{field}"), &spec[field], why));
        }
    }
    let (bundle, unchecked) =
        (!object::text(spec, "caBundle").is_empty(), object::flag(spec, "insecureSkipTLSVerify"));
    let mut forbid = |field: &str, why: &str| causes.push(Cause::forbidden(format!("spec.{field}"), why));
    if !spec["service"].is_object() {
        if bundle {
            forbid("caBundle", "local APIServices may not have a caBundle");
        }
        if unchecked {
            forbid("insecureSkipTLSVerify", "local APIServices may not have insecureSkipTLSVerify");
        }
        return causes;
    }
    if bundle && unchecked {
        forbid("insecureSkipTLSVerify", "may not be true if caBundle is present");
    }
    for field in ["service.namespace", "service.name"] {
        if object::text(spec, field).is_empty() {
            causes.push(Cause::required(format!("spec.{field}"), ""));
        }
    }
    causes
}
