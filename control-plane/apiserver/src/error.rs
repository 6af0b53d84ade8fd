//! What a request that fails is answered: Kubernetes' `Status`, whose reasons, causes and
//! texts clients go by.

use serde_json::{Map, Value, json};
use skiff_apimachinery::limits::{self, quoted, truncated};
use skiff_store::{ApiError, Code};

use crate::resource::Resource;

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

/// One thing that is wrong with an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    /// `FieldValueRequired`, `FieldValueInvalid`, ...
    pub reason: &'static str,
    /// What is wrong, without the field.
    pub message: String,
    /// Where: `spec.containers[0].name`.
    pub field: String,
}

impl Cause {
    /// A field is missing or empty.
    pub fn required(field: impl Into<String>, hint: &str) -> Cause {
        let message = match hint {
            "" => "Required value".to_owned(),
            hint => format!("Required value: {hint}"),
        };
        Cause { reason: "FieldValueRequired", message, field: field.into() }
    }

    /// A field has a value that it must not have.
    pub fn invalid(field: impl Into<String>, value: &Value, why: impl std::fmt::Display) -> Cause {
        Cause {
            reason: "FieldValueInvalid",
            message: format!("Invalid value: {}: {}", quoted(value), truncated(why, limits::CAUSE_BYTES)),
            field: field.into(),
        }
    }

    /// A value that may be there once is there again.
    pub fn duplicate(field: impl Into<String>, value: &str) -> Cause {
        let message = format!("Duplicate value: {:?}", quoted(value));
        Cause { reason: "FieldValueDuplicate", message, field: field.into() }
    }

    /// A field names something that is not there.
    pub fn not_found(field: impl Into<String>, value: &str) -> Cause {
        Cause {
            reason: "FieldValueNotFound",
            message: format!("Not found: {:?}", quoted(value)),
            field: field.into(),
        }
    }

    /// A field must not be set as it is.
    pub fn forbidden(field: impl Into<String>, why: &str) -> Cause {
        Cause { reason: "FieldValueForbidden", message: format!("Forbidden: {why}"), field: field.into() }
    }

    /// A field has none of the values that are known.
    pub fn unsupported(field: impl Into<String>, value: &str, known: &[&str]) -> Cause {
        let known: Vec<String> = known.iter().map(|known| format!("{known:?}")).collect();
        let message =
            format!("Unsupported value: {:?}: supported values: {}", quoted(value), known.join(", "));
        Cause { reason: "FieldValueNotSupported", message, field: field.into() }
    }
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

    /// Names single causes, as many as [`limits::CAUSES`].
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

    /// With another code and reason, as who refuses wants it.
    pub(crate) fn with_reason(mut self, code: u16, reason: &'static str) -> Error {
        (self.0.code, self.0.reason) = (code, reason);
        self
    }

    /// Says when to try again.
    #[must_use]
    pub fn retry_after(mut self, seconds: u64) -> Error {
        self.0.details.insert("retryAfterSeconds".to_owned(), seconds.into());
        self
    }

    /// Gives the token by which a list can go on all the same.
    #[must_use]
    pub fn with_continue(mut self, token: String) -> Error {
        self.0.metadata.insert("continue".to_owned(), token.into());
        self
    }

    /// The request makes no sense.
    pub fn bad_request(message: impl Into<String>) -> Error {
        Error::new(400, "BadRequest", message)
    }

    /// Nobody knows who asks.
    pub fn unauthorized() -> Error {
        Error::new(401, "Unauthorized", "Unauthorized")
    }

    /// An object must not be, or who asks must not do this. `name` may be empty.
    pub fn forbidden(resource: &Resource, name: &str, why: impl std::fmt::Display) -> Error {
        Error::forbidden_in(&resource.group, &resource.plural, name, why)
    }

    /// The same for a resource that is known by its name alone.
    pub(crate) fn forbidden_in(group: &str, plural: &str, name: &str, why: impl std::fmt::Display) -> Error {
        let what = if group.is_empty() { plural.to_owned() } else { format!("{plural}.{group}") };
        let message = match name {
            "" => format!("{what} is forbidden: {why}"),
            name => format!("{what} {name:?} is forbidden: {why}"),
        };
        Error::new(403, "Forbidden", message).about(group, plural, name)
    }

    /// There is no such object.
    pub fn not_found(resource: &Resource, name: &str) -> Error {
        let message = format!("{} {name:?} not found", resource.qualified());
        Error::new(404, "NotFound", message).about(&resource.group, &resource.plural, name)
    }

    /// There is no such resource.
    pub fn unknown_resource() -> Error {
        Error::new(404, "NotFound", "the server could not find the requested resource")
    }

    /// The resource does not do this.
    pub fn method_not_allowed() -> Error {
        Error::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
    }

    /// No form that the client takes can be served.
    pub fn not_acceptable(served: &str) -> Error {
        Error::new(406, "NotAcceptable", format!("only the following media types are accepted: {served}"))
    }

    /// The name is taken.
    pub fn already_exists(resource: &Resource, name: &str) -> Error {
        let message = format!("{} {name:?} already exists", resource.qualified());
        Error::new(409, "AlreadyExists", message).about(&resource.group, &resource.plural, name)
    }

    /// The object is not as the request expects it.
    pub fn conflict(resource: &Resource, name: &str, why: impl std::fmt::Display) -> Error {
        let message = format!("Operation cannot be fulfilled on {} {name:?}: {why}", resource.qualified());
        Error::new(409, "Conflict", message).about(&resource.group, &resource.plural, name)
    }

    /// The object was changed since the client has read it.
    pub fn modified(resource: &Resource, name: &str) -> Error {
        Error::conflict(
            resource,
            name,
            "the object has been modified; please apply your changes to the latest version and try again",
        )
    }

    /// What was asked for is not kept any more.
    pub fn expired(message: impl Into<String>) -> Error {
        Error::new(410, "Expired", message)
    }

    /// The body is too long.
    pub fn too_large(limit: usize) -> Error {
        let message = format!("Request entity too large: limit is {limit}");
        Error::new(413, "RequestEntityTooLarge", message)
    }

    /// The body is in a form that is not understood here.
    pub fn unsupported_media_type(known: &str) -> Error {
        let message = format!(
            "the body of the request was in an unknown format - accepted media types include: {known}"
        );
        Error::new(415, "UnsupportedMediaType", message)
    }

    /// The object breaks rules.
    pub fn invalid(resource: &Resource, name: &str, causes: &[Cause]) -> Error {
        Error::invalid_kind(&resource.group, &resource.kind, name, causes)
    }

    /// The same for a kind that is not the resource's own.
    pub fn invalid_kind(group: &str, kind: &str, name: &str, causes: &[Cause]) -> Error {
        let line = |cause: &Cause| {
            format!("{}: {}", quoted(&cause.field), truncated(&cause.message, limits::CAUSE_BYTES))
        };
        let mut told: Vec<String> = causes.iter().take(limits::CAUSES).map(line).collect();
        if causes.len() > told.len() {
            told.push(format!("and {} more", causes.len() - told.len()));
        }
        let told = match told.as_slice() {
            [one] => one.clone(),
            many => format!("[{}]", many.join(", ")),
        };
        let what = if group.is_empty() { kind.to_owned() } else { format!("{kind}.{group}") };
        let message = format!("{what} {:?} is invalid: {told}", quoted(name));
        Error::new(422, "Invalid", message).about(group, kind, name).with_causes(causes)
    }

    /// Too many ask at a time.
    pub fn too_many_requests(why: &str) -> Error {
        Error::new(429, "TooManyRequests", why).retry_after(1)
    }

    /// Something is wrong with the server.
    pub fn internal(problem: impl std::fmt::Display) -> Error {
        let message = format!("Internal error occurred: {problem}");
        let cause =
            Cause { reason: "", message: truncated(problem, limits::CAUSE_BYTES), field: String::new() };
        let mut error = Error::new(500, "InternalError", message);
        error.0.details.insert("causes".to_owned(), json!([{ "message": cause.message }]));
        error
    }

    /// A stored object cannot be read.
    pub(crate) fn unreadable(key: &[u8], problem: impl std::fmt::Display) -> Error {
        let key = String::from_utf8_lossy(key);
        Error::internal(format!("cannot read {key} in the datastore: {problem}"))
            .with_reason(500, STORAGE_READ_ERROR)
    }

    /// Whether it is [`Error::unreadable`].
    pub(crate) fn is_unreadable(&self) -> bool {
        self.0.reason == STORAGE_READ_ERROR
    }

    /// What another program has refused with.
    pub(crate) fn told(code: u16, message: &str) -> Error {
        let reason = match code {
            401 => "Unauthorized",
            403 => "Forbidden",
            404 => "NotFound",
            503 => "ServiceUnavailable",
            504 => "Timeout",
            _ => "InternalError",
        };
        let message = if message.is_empty() { format!("the answer was {code}") } else { message.to_owned() };
        Error::new(code, reason, message)
    }

    /// A revision that this server has not seen.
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
            "reason": self.0.reason,
        });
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

impl From<skiff_store::Error> for Error {
    /// What the store said. After a time-out the outcome of a write is unknown, and the
    /// status says so.
    fn from(error: skiff_store::Error) -> Error {
        match &error {
            skiff_store::Error::Api(ApiError::Compacted) => {
                Error::expired("The resourceVersion for the provided list is too old.")
            }
            skiff_store::Error::Api(ApiError::RequestTooLarge) => {
                Error::new(413, "RequestEntityTooLarge", error.to_string())
            }
            _ => match error.code() {
                Code::ResourceExhausted => Error::too_many_requests(&error.to_string()),
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => {
                    Error::new(504, "Timeout", format!("the datastore did not answer: {error}"))
                }
                _ => Error::internal(error),
            },
        }
    }
}
