//! Validation of the types that all API groups share.
//!
//! Upstream: `k8s.io/apimachinery/pkg/api/validation` and `pkg/apis/meta/v1/validation`.

mod conditions;
mod labels;
mod object_meta;

pub use conditions::validate_conditions;
pub use labels::{validate_annotations, validate_label_selector, validate_labels};
pub use object_meta::{validate_custom_metadata, validate_finalizer_name};
pub(crate) use object_meta::{validate_name, validate_object_meta, validate_object_meta_update};
