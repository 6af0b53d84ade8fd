//! The API group `policy`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
