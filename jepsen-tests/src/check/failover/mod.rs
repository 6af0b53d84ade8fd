//! What holds over a database's failover, even one that loses the last commits.

mod durability;
mod revisions;

pub(super) use durability::check as durability;
pub(super) use revisions::check as revisions;
