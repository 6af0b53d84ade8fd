//! The API group `scheduling`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
