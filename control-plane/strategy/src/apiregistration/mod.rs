//! The API group `apiregistration`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
