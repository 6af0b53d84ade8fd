//! The request context: its user, its options and its target object.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/request`.

pub(crate) mod deadline;
mod target;
pub(crate) mod tracker;
pub(crate) mod user;

use parking_lot::Mutex;
use skiff_apimachinery::limits;
use skiff_schema::FieldValidation;

pub use target::Target;
pub use user::User;

/// The user, options and warnings of a request.
#[derive(Debug)]
pub struct RequestContext {
    /// The requesting user.
    pub user: User,
    /// The field manager.
    pub manager: String,
    /// Admit and validate, but do not persist.
    pub dry_run: bool,
    /// `fieldValidation`: how unknown fields are handled.
    pub validation: FieldValidation,
    /// Returned to the client in `Warning` headers.
    pub warnings: Mutex<Vec<String>>,
}

impl RequestContext {
    /// The context of the API server's own writes.
    #[must_use]
    pub fn server() -> RequestContext {
        RequestContext {
            user: User::server(),
            manager: "skiff".to_owned(),
            dry_run: false,
            validation: FieldValidation::Strict,
            warnings: Mutex::default(),
        }
    }

    /// A copy for a dry run, with no warnings yet.
    #[must_use]
    pub fn dry(&self) -> RequestContext {
        RequestContext {
            user: self.user.clone(),
            manager: self.manager.clone(),
            dry_run: true,
            validation: self.validation,
            warnings: Mutex::default(),
        }
    }

    /// Adds a warning; repeated ones and those beyond the first 50 are dropped.
    pub fn warn(&self, warning: impl Into<String>) {
        const MAX_WARNINGS: usize = 50;
        let mut warnings = self.warnings.lock();
        let warning = limits::truncated(warning.into(), limits::CAUSE_BYTES);
        if warnings.len() < MAX_WARNINGS && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
}
