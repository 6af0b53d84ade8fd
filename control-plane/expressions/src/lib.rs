//! The former name of [`skiff_cel`], for programs that import it so.

pub use skiff_cel::*;
