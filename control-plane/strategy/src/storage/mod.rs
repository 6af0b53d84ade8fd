//! The API group `storage`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
