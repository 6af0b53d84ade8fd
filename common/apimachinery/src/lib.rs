//! The notations that servers and nodes share: quantities, selectors, JSON and YAML as Kubernetes reads them,
//! the formats of names, field errors, and the limits on all input.
//!
//! Upstream: `k8s.io/apimachinery`.

pub mod document;
pub mod duration;
pub mod field;
pub mod json;
pub mod limits;
pub mod quantity;
pub mod selector;
pub mod template;
pub mod text;
pub mod validation;
pub mod value;
pub mod yaml;
