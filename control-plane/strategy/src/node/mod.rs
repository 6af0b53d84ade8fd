//! The API group `node`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
