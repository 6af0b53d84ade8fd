//! The API group `apiextensions`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
