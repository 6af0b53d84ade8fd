//! The API group `flowcontrol`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
