//! The API group `resource`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
