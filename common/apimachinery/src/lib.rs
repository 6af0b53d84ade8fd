//! The notations that servers and nodes share: quantities, and YAML as Kubernetes reads it.
//!
//! Upstream: `k8s.io/apimachinery`.

pub mod document;
pub mod quantity;
pub mod yaml;
