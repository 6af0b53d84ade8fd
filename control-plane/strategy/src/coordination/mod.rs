//! The API group `coordination`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
