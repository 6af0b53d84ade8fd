//! The checkpoint, as its clients see it.
