//! The API group `rbac`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
