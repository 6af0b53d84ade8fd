//! `skiff kine` and `skiff datastore migrate` on real databases.

#[path = "../../store/sql/tests/support/mod.rs"]
mod databases;

mod crash;
mod kine;
mod migrate;
