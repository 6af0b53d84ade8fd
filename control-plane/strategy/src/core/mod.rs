//! The core API group. Pods and volumes list their kinds themselves.

pub mod pod;
pub mod scheduling;
pub mod volume;

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
