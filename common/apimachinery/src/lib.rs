//! The notations that servers and nodes share: quantities, selectors, JSON and YAML as Kubernetes reads them,
//! and the limits on all input.
//!
//! Upstream: `k8s.io/apimachinery`.

pub mod document;
pub mod json;
pub mod limits;
pub mod quantity;
pub mod selector;
pub mod yaml;
