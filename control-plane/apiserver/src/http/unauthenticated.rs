//! Requests that could not be authenticated. Upstream: endpoints/filters/authn_audit.go.

use axum::http::request::Parts;

use super::request_info::RequestInfo;
use crate::audit::AuditEvent;
use crate::auth::{AuthorizerAttributes, User};
use crate::error::Error;
use crate::server::ApiServer;

impl ApiServer {
    pub(super) fn audit_failed_login(&self, parts: &Parts, error: &Error) -> Option<AuditEvent> {
        let (audit, nobody) = (self.audit.as_ref()?, User::default());
        match RequestInfo::new(&parts.method, &parts.uri) {
            Ok(info) => {
                audit.failed_authentication(parts, &info.authorizer_attributes(&nobody), &info.version, error)
            }
            // A malformed path does not keep an attempt out of the log.
            Err(_) => {
                let verb = parts.method.as_str().to_lowercase();
                let authz = AuthorizerAttributes {
                    path: parts.uri.path(),
                    ..AuthorizerAttributes::of(&nobody, &verb)
                };
                audit.failed_authentication(parts, &authz, "", error)
            }
        }
    }
}
