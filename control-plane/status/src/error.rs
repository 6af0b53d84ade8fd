//! A failed request's `Status`. Upstream: `errors.StatusError`.

use serde_json::{Map, Value, json};
use skiff_apimachinery::limits::{self, quoted, truncated};

use crate::{AsGroupResource, Cause};

/// The reason of an error about a stored object that cannot be read.
const STORAGE_READ_ERROR: &str = "StorageReadError";

/// The result of a request.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq)]
pub struct Error(Box<Failure>);

#[derive(Debug, Clone, PartialEq)]
struct Failure {
    code: u16,
    reason: &'static str,
    message: String,
    details: Map<String, Value>,
    metadata: Map<String, Value>,
}

impl Error {
    /// An error without details.
    pub fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Error {
        Error(Box::new(Failure {
            code,
            reason,
            message: truncated(message.into(), limits::MESSAGE_BYTES),
            details: Map::new(),
            metadata: Map::new(),
        }))
    }

    fn about(mut self, group: &str, kind: &str, name: &str) -> Error {
        for (field, value) in [("name", name), ("group", group), ("kind", kind)] {
            if !value.is_empty() {
                self.0.details.insert(field.to_owned(), quoted(value).into());
            }
        }
        self
    }

    /// Lists causes, at most [`limits::CAUSES`].
    #[must_use]
    pub fn with_causes(mut self, causes: &[Cause]) -> Error {
        let causes = causes.iter().take(limits::CAUSES).map(|cause| {
            let message = truncated(&cause.message, limits::CAUSE_BYTES);
            let mut value = json!({ "reason": cause.reason, "message": message });
            if !cause.field.is_empty() {
                value["field"] = quoted(&cause.field).into();
            }
            value
        });
        self.0.details.insert("causes".to_owned(), causes.collect());
        self
    }

    /// With another code and reason.
    #[must_use]
    pub fn with_reason(mut self, code: u16, reason: &'static str) -> Error {
        (self.0.code, self.0.reason) = (code, reason);
        self
    }

    /// Sets `retryAfterSeconds`.
    #[must_use]
    pub fn retry_after(mut self, seconds: u64) -> Error {
        self.0.details.insert("retryAfterSeconds".to_owned(), seconds.into());
        self
    }

    /// Sets the continue token that resumes an expired list inconsistently.
    #[must_use]
    pub fn with_continue(mut self, token: String) -> Error {
        self.0.metadata.insert("continue".to_owned(), token.into());
        self
    }

    /// 400: the request is malformed.
    pub fn bad_request(message: impl Into<String>) -> Error {
        Error::new(400, "BadRequest", message)
    }

    /// 401: authentication failed.
    pub fn unauthorized() -> Error {
        Error::new(401, "Unauthorized", "Unauthorized")
    }

    /// 403: authorization or admission denied it. `name` may be empty.
    pub fn forbidden(resource: &impl AsGroupResource, name: &str, why: impl std::fmt::Display) -> Error {
        let resource = resource.group_resource();
        Error::forbidden_in(resource.group, resource.resource, name, why)
    }

    /// The same for a resource that is known by its name alone.
    pub fn forbidden_in(group: &str, plural: &str, name: &str, why: impl std::fmt::Display) -> Error {
        let what = if group.is_empty() { plural.to_owned() } else { format!("{plural}.{group}") };
        let message = match name {
            "" => format!("{what} is forbidden: {why}"),
            name => format!("{what} {name:?} is forbidden: {why}"),
        };
        Error::new(403, "Forbidden", message).about(group, plural, name)
    }

    /// 404: there is no such object.
    pub fn not_found(resource: &impl AsGroupResource, name: &str) -> Error {
        let resource = resource.group_resource();
        let message = format!("{} {name:?} not found", resource);
        Error::new(404, "NotFound", message).about(resource.group, resource.resource, name)
    }

    /// 404: there is no such resource.
    pub fn unknown_resource() -> Error {
        Error::new(404, "NotFound", "the server could not find the requested resource")
    }

    /// 405: the resource does not support the verb.
    pub fn method_not_allowed() -> Error {
        Error::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
    }

    /// 406: no accepted media type can be served.
    pub fn not_acceptable(served: &str) -> Error {
        Error::new(406, "NotAcceptable", format!("only the following media types are accepted: {served}"))
    }

    /// 409: the name is taken.
    pub fn already_exists(resource: &impl AsGroupResource, name: &str) -> Error {
        let resource = resource.group_resource();
        let message = format!("{} {name:?} already exists", resource);
        Error::new(409, "AlreadyExists", message).about(resource.group, resource.resource, name)
    }

    /// 409: the name is taken by an object that is being deleted.
    pub fn being_deleted(resource: &impl AsGroupResource, name: &str) -> Error {
        let mut error = Error::already_exists(resource, name);
        error.0.message.insert_str(0, "object is being deleted: ");
        error
    }

    /// 409: a precondition does not hold.
    pub fn conflict(resource: &impl AsGroupResource, name: &str, why: impl std::fmt::Display) -> Error {
        let resource = resource.group_resource();
        let message = format!("Operation cannot be fulfilled on {} {name:?}: {why}", resource);
        Error::new(409, "Conflict", message).about(resource.group, resource.resource, name)
    }

    /// 409: the resourceVersion is stale.
    pub fn modified(resource: &impl AsGroupResource, name: &str) -> Error {
        Error::conflict(
            resource,
            name,
            "the object has been modified; please apply your changes to the latest version and try again",
        )
    }

    /// 410: the resourceVersion is compacted.
    pub fn expired(message: impl Into<String>) -> Error {
        Error::new(410, "Expired", message)
    }

    /// 413: the body is too large.
    pub fn too_large(limit: usize) -> Error {
        let message = format!("Request entity too large: limit is {limit}");
        Error::new(413, "RequestEntityTooLarge", message)
    }

    /// 415: the body has an unsupported media type.
    pub fn unsupported_media_type(known: &str) -> Error {
        let message = format!(
            "the body of the request was in an unknown format - accepted media types include: {known}"
        );
        Error::new(415, "UnsupportedMediaType", message)
    }

    /// 422: validation failed.
    pub fn invalid(resource: &impl AsGroupResource, name: &str, causes: &[Cause]) -> Error {
        let resource = resource.group_resource();
        Error::invalid_kind(resource.group, resource.kind, name, causes)
    }

    /// The same for a kind that is not the resource's own.
    pub fn invalid_kind(group: &str, kind: &str, name: &str, causes: &[Cause]) -> Error {
        let line = |cause: &Cause| {
            format!("{}: {}", quoted(&cause.field), truncated(&cause.message, limits::CAUSE_BYTES))
        };
        let mut lines: Vec<String> = causes.iter().take(limits::CAUSES).map(line).collect();
        let mut seen = std::collections::HashSet::new();
        lines.retain(|line| seen.insert(line.clone()));
        if causes.len() > limits::CAUSES {
            lines.push(format!("and {} more", causes.len() - limits::CAUSES));
        }
        let listed = match lines.as_slice() {
            [one] => one.clone(),
            many => format!("[{}]", many.join(", ")),
        };
        let what = if group.is_empty() { kind.to_owned() } else { format!("{kind}.{group}") };
        let message = format!("{what} {:?} is invalid: {listed}", quoted(name));
        Error::new(422, "Invalid", message).about(group, kind, name).with_causes(causes)
    }

    /// 429: the server is overloaded.
    pub fn too_many_requests(why: &str) -> Error {
        Error::new(429, "TooManyRequests", why).retry_after(1)
    }

    /// 500: the server is at fault.
    pub fn internal(problem: impl std::fmt::Display) -> Error {
        let message = format!("Internal error occurred: {problem}");
        let cause =
            Cause { reason: "", message: truncated(problem, limits::CAUSE_BYTES), field: String::new() };
        let mut error = Error::new(500, "InternalError", message);
        error.0.details.insert("causes".to_owned(), json!([{ "message": cause.message }]));
        error
    }

    /// A stored object cannot be read.
    pub fn unreadable(key: &[u8], problem: impl std::fmt::Display) -> Error {
        let key = String::from_utf8_lossy(key);
        Error::internal(format!("cannot read {key} in the datastore: {problem}"))
            .with_reason(500, STORAGE_READ_ERROR)
    }

    /// Whether it is [`Error::unreadable`].
    pub fn is_unreadable(&self) -> bool {
        self.0.reason == STORAGE_READ_ERROR
    }

    /// An error of which only the HTTP status and the message are known.
    pub fn from_code(code: u16, message: &str) -> Error {
        let reason = match code {
            401 => "Unauthorized",
            403 => "Forbidden",
            404 => "NotFound",
            503 => "ServiceUnavailable",
            504 => "Timeout",
            _ => "InternalError",
        };
        let message = if message.is_empty() {
            format!("the server responded with status {code}")
        } else {
            message.to_owned()
        };
        Error::new(code, reason, message)
    }

    /// 504: a resourceVersion that this server has not reached.
    pub fn future_version(asked: i64, current: i64) -> Error {
        let message = format!("Too large resource version: {asked}, current: {current}");
        let cause = Cause {
            reason: "ResourceVersionTooLarge",
            message: "Too large resource version".to_owned(),
            field: String::new(),
        };
        Error::new(504, "Timeout", message).with_causes(&[cause]).retry_after(1)
    }

    /// The HTTP status.
    pub fn code(&self) -> u16 {
        self.0.code
    }

    /// Whether the object or the resource does not exist.
    pub fn is_not_found(&self) -> bool {
        self.0.code == 404
    }

    /// Whether an object of that name exists already.
    pub fn is_already_exists(&self) -> bool {
        self.0.reason == "AlreadyExists"
    }

    /// Its reason: `NotFound`, `Conflict`, ...
    pub fn reason(&self) -> &'static str {
        self.0.reason
    }

    /// Seconds after which to try again.
    pub fn retry_seconds(&self) -> Option<u64> {
        self.0.details.get("retryAfterSeconds").and_then(Value::as_u64)
    }

    /// The `Status` object.
    pub fn status(&self) -> Value {
        let mut status = json!({
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": self.0.metadata,
            "status": "Failure",
            "message": self.0.message,
        });
        if !self.0.reason.is_empty() {
            status["reason"] = self.0.reason.into();
        }
        if !self.0.details.is_empty() {
            status["details"] = self.0.details.clone().into();
        }
        status["code"] = self.0.code.into();
        status
    }
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl std::error::Error for Error {}
