//! The parameter `timeout`, by which a client shortens the server's request timeout.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/filters/request_deadline.go`.

use std::time::Duration;

use skiff_apimachinery::limits::quoted;
use skiff_cel::parse_span;

use super::request_info::RequestInfo;
use crate::error::{Error, Result};

/// Whether a request has no deadline.
pub(super) fn is_long_running(info: &RequestInfo) -> bool {
    let subresource = info.parts.get(2).map_or("", String::as_str);
    matches!(info.verb.as_str(), "watch" | "proxy")
        || matches!(subresource, "attach" | "exec" | "log" | "portforward" | "proxy")
}

/// The timeout of a request, at most `max`.
///
/// # Errors
/// 400 if the parameter is not a duration.
pub(super) fn parse(parameter: &str, max: Duration) -> Result<Duration> {
    if parameter.is_empty() {
        return Ok(max);
    }
    let span = parse_span(parameter).ok_or_else(|| {
        let (problem, parameter) = (problem(parameter), quoted(parameter));
        Error::bad_request(format!(
            "invalid timeout specified in the request URL - time: {problem} {parameter:?}"
        ))
    })?;
    Ok(span.to_std().ok().filter(|own| !own.is_zero()).map_or(max, |own| own.min(max)))
}

/// What Go's `ParseDuration` says of an invalid duration.
fn problem(text: &str) -> String {
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let text = text.strip_prefix(['+', '-']).unwrap_or(text);
    let is_unknown = |unit: &&str| !unit.is_empty() && parse_span(&format!("1{unit}")).is_none();
    match text.split(is_number).find(is_unknown) {
        _ if !text.starts_with(is_number) => "invalid duration".to_owned(),
        Some(unit) => format!("unknown unit {:?} in duration", quoted(unit)),
        None if text.ends_with(is_number) => "missing unit in duration".to_owned(),
        None => "invalid duration".to_owned(),
    }
}
