//! The API group `batch`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
