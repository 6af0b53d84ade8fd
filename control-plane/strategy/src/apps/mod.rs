//! The API group `apps`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
