//! A whole Kubernetes cluster under faults: its [`history`], the checkers of that ([`check`]), and the
//! [`outage`]s in it. Nothing here does I/O.

pub mod check;
pub mod history;
pub mod outage;
