//! The API group `networking`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
