//! What a failed request is answered with: [`skiff_status`].

pub use skiff_status::{Cause, Error, Result};
