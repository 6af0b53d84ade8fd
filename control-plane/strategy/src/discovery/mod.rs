//! The API group `discovery`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
