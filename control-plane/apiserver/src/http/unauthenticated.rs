//! Requests that could not be authenticated. Upstream: endpoints/filters/authn_audit.go.

use axum::http::request::Parts;

use super::request_info::RequestInfo;
use crate::audit::Trail;
use crate::auth::{Question, User};
use crate::error::Error;
use crate::server::ApiServer;

impl ApiServer {
    pub(super) fn audit_failed_login(&self, parts: &Parts, error: &Error) -> Option<Trail> {
        let (audit, nobody) = (self.audit.as_ref()?, User::default());
        match RequestInfo::new(&parts.method, &parts.uri) {
            Ok(info) => audit.failed_authentication(parts, &info.question(&nobody), &info.version, error),
            // A malformed path does not keep an attempt out of the log.
            Err(_) => {
                let verb = parts.method.as_str().to_lowercase();
                let question = Question { path: parts.uri.path(), ..Question::of(&nobody, &verb) };
                audit.failed_authentication(parts, &question, "", error)
            }
        }
    }
}
