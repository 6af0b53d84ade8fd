//! The API group `events`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
