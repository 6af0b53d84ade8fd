//! `skiff kine` and `skiff datastore migrate` on real databases.

use skiff_test_support::databases;

mod crash;
mod kine;
mod migrate;
