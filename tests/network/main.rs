//! The cluster network as its users meet it: real pods on the hosts of `skiff-testbed`, and real connections
//! between them. Needs root.
//!
//! Most tests share two clusters ([`shared`]); those that damage theirs start their own.

mod autonomy;
mod coredns;
mod dns;
mod dual_stack;
mod egress;
mod hosts;
mod monitoring;
mod outage;
mod overlay;
mod policy;
mod restore;
mod servicelb;
mod services;
mod shared;
mod status;

/// The binary under test.
const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");
