//! The API group `admissionregistration`.

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[];
