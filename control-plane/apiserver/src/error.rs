//! The errors of API requests, from [`skiff_status`].

pub use skiff_status::{Cause, Error, Result};
