//! `recovery`: sequences of an owner's commands and mishaps, on servers and an S3 bucket on the hosts of
//! `skiff-testbed`. It is a stateful property test, as in QuickCheck; K3s has no counterpart.
//!
//! ```text
//! options.rs, seeds.rs      the flags; many runs and their reports
//! step.rs, generate.rs      steps and their text; which a seed draws             no I/O
//! model.rs, check.rs        what each step must lead to; the four properties     no I/O
//! remedy.rs, shrink.rs      what a refusal advises; a shorter failing sequence   no I/O
//! perform.rs, owner.rs      the commands of each step; following remedies
//! inspect.rs                what is observed after each step
//! site.rs                   the network, the share and the database
//! server.rs, bucket.rs      `skiff` on a host; SeaweedFS
//! ```
//!
//! A run lives on one thread in the lab's network namespace. A host, a database or a bucket that does not do its part
//! panics, which leaves the run without a verdict.

mod bucket;
mod check;
mod generate;
mod inspect;
mod model;
mod options;
mod owner;
mod perform;
mod remedy;
mod seeds;
mod server;
mod shrink;
mod site;
mod step;

pub(crate) use options::Options;
pub(crate) use seeds::run_seeds;
pub(crate) use step::Kind;
