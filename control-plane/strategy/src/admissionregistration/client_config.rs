//! Where a webhook is called: a URL or a Service.
//!
//! Upstream: `k8s.io/apiserver/pkg/util/webhook`.

use super::api::WebhookClientConfig;
use crate::prelude::*;

pub(super) fn validate_client_config(config: &WebhookClientConfig, path: &Path, errors: &mut ErrorList) {
    match (&config.url, &config.service) {
        (Some(url), None) => validate_webhook_url(url, &path.child("url"), errors),
        (None, Some(service)) => {
            let (url_path, port) = (service.path.as_deref(), service.port.unwrap_or_default());
            // Upstream swaps the two here, so a missing name is reported as a missing namespace.
            validate_webhook_service(
                &service.name,
                &service.namespace,
                url_path,
                port,
                &path.child("service"),
                errors,
            );
        }
        _ => errors.required(path, "exactly one of url or service is required"),
    }
}

/// The parts of a URL as Go's `url.Parse` splits it. The `url` crate repairs what Go leaves as it is.
struct Url<'a> {
    scheme: &'a str,
    has_user: bool,
    host: &'a str,
    query: &'a str,
    fragment: &'a str,
}

impl Url<'_> {
    /// The error is Go's, without the URL.
    fn parse(url: &str) -> Result<Url<'_>, String> {
        let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
        if rest.contains(|c: char| c.is_ascii_control()) {
            return Err("net/url: invalid control character in URL".to_owned());
        }
        let is_scheme = |text: &str| {
            text.starts_with(|c: char| c.is_ascii_alphabetic())
                && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
        };
        let (scheme, rest) = match rest.split_once(':') {
            Some(("", _)) => return Err("missing protocol scheme".to_owned()),
            Some((scheme, rest)) if is_scheme(scheme) => (scheme, rest),
            _ => ("", rest),
        };
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        if scheme.is_empty() && rest.split('/').next().is_some_and(|segment| segment.contains(':')) {
            return Err("first path segment in URL cannot contain colon".to_owned());
        }
        let authority = rest.strip_prefix("//").and_then(|rest| rest.split('/').next()).unwrap_or_default();
        let host = authority.rsplit('@').next().unwrap_or_default();
        let after_address = match host.starts_with('[') {
            true => host.rsplit_once(']').ok_or("missing ']' in host")?.1,
            false => host.rfind(':').and_then(|colon| host.get(colon..)).unwrap_or_default(),
        };
        let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
        if !after_address.is_empty() && !after_address.strip_prefix(':').is_some_and(is_port) {
            return Err(format!("invalid port {after_address:?} after host"));
        }
        if let Some(character) = host.chars().find(|c| " \\^`{|}".contains(*c)) {
            return Err(format!("invalid character {:?} in host name", character.to_string()));
        }
        let mut escapes = rest.split('%').skip(1).map(|after| after.chars().take(2).collect::<String>());
        if let Some(digits) = escapes.find(|digits| digits.bytes().filter(u8::is_ascii_hexdigit).count() != 2)
        {
            return Err(format!("invalid URL escape \"%{digits}\""));
        }
        Ok(Url { scheme, has_user: authority.contains('@'), host, query, fragment })
    }
}

pub(crate) fn validate_webhook_url(url: &str, path: &Path, errors: &mut ErrorList) {
    const FORM: &str = "; desired format: https://host[/path]";
    let parts = match Url::parse(url) {
        Ok(parts) => parts,
        Err(why) => {
            // Neither here nor below is a password repeated.
            let shown = if url.contains('@') { "" } else { url };
            return errors
                .required(path, format_args!("url must be a valid URL: parse {shown:?}: {why}{FORM}"));
        }
    };
    let scheme = parts.scheme.to_ascii_lowercase();
    if scheme != "https" {
        errors.invalid(path, scheme, format_args!("'https' is the only allowed URL scheme{FORM}"));
    }
    if parts.host.is_empty() {
        errors.invalid(path, "", format_args!("host must be specified{FORM}"));
    }
    if parts.has_user {
        errors.invalid(path, "<redacted>", "user information is not permitted in the URL");
    }
    if !parts.fragment.is_empty() {
        errors.invalid(path, parts.fragment, "fragments are not permitted in the URL");
    }
    if !parts.query.is_empty() {
        errors.invalid(path, parts.query, "query parameters are not permitted in the URL");
    }
}

pub(crate) fn validate_webhook_service(
    namespace: &str,
    name: &str,
    url_path: Option<&str>,
    port: i32,
    path: &Path,
    errors: &mut ErrorList,
) {
    for (field, value) in [("name", name), ("namespace", namespace)] {
        if value.is_empty() {
            errors.required(path.child(field), "");
        }
    }
    for problem in validation::port_number(port) {
        errors.invalid(path.child("port"), port, format_args!("port is not valid: {problem}"));
    }
    let Some(url_path) = url_path.filter(|url_path| !matches!(*url_path, "" | "/")) else { return };
    let path = path.child("path");
    let mut characters = url_path.chars();
    if characters.next() != Some('/') {
        errors.invalid(&path, url_path, "must start with a '/'");
    }
    let segments = characters.as_str();
    for (index, segment) in segments.strip_suffix('/').unwrap_or(segments).split('/').enumerate() {
        if segment.is_empty() {
            errors.invalid(&path, url_path, format_args!("segment[{index}] may not be empty"));
            continue;
        }
        for problem in validation::dns1123_subdomain(segment) {
            errors.invalid(&path, url_path, format_args!("segment[{index}]: {problem}"));
        }
    }
}
