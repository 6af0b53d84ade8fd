//! The API group `autoscaling`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
