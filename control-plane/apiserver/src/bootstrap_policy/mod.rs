//! The default RBAC policy and the default API Priority and Fairness configuration, as data.
//!
//! `bootstrap` creates the objects; validation, the Node authorizer and flow control read them from here.

pub(crate) mod flowcontrol;
pub(crate) mod rbac;
