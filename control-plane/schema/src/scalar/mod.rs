//! Scalars with a canonical form: quantities and times. Upstream: `resource.Quantity` and `metav1.Time`.

mod time;

pub use skiff_apimachinery::quantity::{Quantity, QuantityError};
pub(crate) use time::Precision;
