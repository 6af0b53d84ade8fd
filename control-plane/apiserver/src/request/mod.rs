//! What the layers above know of a request: its user, its options and the object that it names.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/request`.

mod target;
pub(crate) mod user;

use parking_lot::Mutex;
use skiff_apimachinery::limits;
use skiff_schema::FieldValidation;

pub use target::Target;
pub use user::User;

/// Who writes, and how he wants it.
#[derive(Debug)]
pub struct RequestContext {
    /// Who asks.
    pub user: User,
    /// Under which name his fields are managed.
    pub manager: String,
    /// Everything is checked, and nothing written.
    pub dry_run: bool,
    /// What is done about unknown fields.
    pub validation: FieldValidation,
    /// What the client is to be told beside the answer.
    pub warnings: Mutex<Vec<String>>,
}

impl RequestContext {
    /// The server itself.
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

    /// The same, who only wants to see what would come of it.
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

    /// Adds a warning; so many are enough.
    pub fn warn(&self, warning: impl Into<String>) {
        const MAX_WARNINGS: usize = 50;
        let mut warnings = self.warnings.lock();
        if warnings.len() < MAX_WARNINGS {
            warnings.push(limits::truncated(warning.into(), limits::CAUSE_BYTES));
        }
    }
}
