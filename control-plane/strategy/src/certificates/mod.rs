//! The API group `certificates`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
