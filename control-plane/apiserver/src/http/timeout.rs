//! The parameter `timeout`, by which a client shortens the server's request timeout.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/filters/request_deadline.go`.

use std::time::Duration;

use skiff_apimachinery::duration;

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
    let nanos = duration::parse(parameter).map_err(|error| {
        Error::bad_request(format!("invalid timeout specified in the request URL - {error}"))
    })?;
    Ok(if nanos > 0 { Duration::from_nanos(nanos.unsigned_abs()).min(max) } else { max })
}
