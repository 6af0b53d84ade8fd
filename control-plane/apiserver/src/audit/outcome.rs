//! What an event says of a request's error, and of its constrained impersonation.
//!
//! Upstream: `LogResponseObject` and `LogImpersonatedUser` in `k8s.io/apiserver/pkg/audit`.

use super::AuditEvent;
use crate::error::Error;

impl AuditEvent {
    /// Adds an error to the status code. Its message is left out where it may quote a Secret or a token.
    pub(crate) fn failed(&mut self, error: &Error) {
        let is_secret =
            matches!(self.event["objectRef"]["resource"].as_str(), Some("secrets" | "tokenreviews"));
        let status = &mut self.event["responseStatus"];
        status["status"] = "Failure".into();
        status["reason"] = error.reason().into();
        if !is_secret {
            status["message"] = error.to_string().into();
        }
    }

    /// Records the mode that has allowed an impersonation.
    pub(crate) fn constrained(&mut self, mode: &str) {
        self.event["authenticationMetadata"]["impersonationConstraint"] =
            format!("impersonate:{mode}").into();
    }
}
