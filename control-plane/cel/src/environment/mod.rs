//! The environments that expressions are compiled in when their object is written. Upstream:
//! `k8s.io/apiserver/pkg/cel/environment` and its users.

mod admission;
mod device;
mod rules;
mod schema;

use std::fmt;

pub use admission::{AdmissionCompiler, ResultType};
pub use device::compile_device_selector;
pub use rules::{CompiledRule, CompiledRules, compile_rules};

use crate::checker::{self, Checked, Env};
use crate::issue;

/// Why an expression is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CompileError {
    /// Syntax or type errors, each with its source line.
    Issues(String),
    /// Its result has the wrong type.
    ResultType {
        /// What it must be.
        expected: String,
        /// What it is.
        found: String,
    },
}

impl fmt::Display for CompileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CompileError::Issues(issues) => write!(f, "compilation failed: {issues}"),
            CompileError::ResultType { expected, found } => {
                write!(f, "must evaluate to {expected} but got {found}")
            }
        }
    }
}

impl std::error::Error for CompileError {}

fn compile(text: &str, env: &Env<'_>) -> Result<Checked, CompileError> {
    checker::check(text, env).map_err(|issues| CompileError::Issues(issue::display(issues, text)))
}
