//! Single values that are more than they seem: amounts and times.

mod time;

pub use skiff_apimachinery::quantity::{Quantity, QuantityError};
pub(crate) use time::Precision;
