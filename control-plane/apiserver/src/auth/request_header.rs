//! The user that a front proxy names in the `X-Remote-*` headers.
//!
//! Upstream: `k8s.io/apiserver/pkg/authentication/request/headerrequest`.

use axum::http::{HeaderMap, HeaderValue};
use percent_encoding::percent_decode_str;

use super::User;

/// The name in the servers' own front-proxy certificate, which is always allowed.
pub(super) const AUTH_PROXY: &str = "system:auth-proxy";

/// The common name of a client certificate that the request-header CA has signed. The listener adds it to the
/// request's extensions.
#[derive(Debug, Clone)]
pub struct FrontProxyName(pub String);

/// `None` if the headers name no user, or are not UTF-8.
pub(super) fn user(headers: &HeaderMap) -> Option<User> {
    let text = |value: &HeaderValue| String::from_utf8(value.as_bytes().to_vec()).ok();
    let name = text(headers.get("x-remote-user")?).filter(|name| !name.is_empty())?;
    let mut user = User { name, ..User::default() };
    for (header, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
        if header == "x-remote-group" {
            user.groups.push(text(value)?);
        } else if header == "x-remote-uid" && user.uid.is_empty() {
            user.uid = text(value)?;
        } else if let Some(key) = header.as_str().strip_prefix("x-remote-extra-") {
            let key = percent_decode_str(key).decode_utf8().ok()?.into_owned();
            user.extra.entry(key).or_default().push(text(value)?);
        }
    }
    let is_anonymous = user.name == User::anonymous().name || user.is_in("system:unauthenticated");
    Some(if is_anonymous { user } else { user.authenticated() })
}
