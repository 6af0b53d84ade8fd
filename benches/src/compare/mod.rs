//! Two servers side by side: on the same machine and disk, one after the other and again, so
//! that what changes on the machine meanwhile meets both.
//!
//! * [`Peer`]: a server to compare.
//! * [`Options`]: how much is measured.
//! * [`ROWS`]: what is measured, and what is to be reached.
//! * [`compare`]: all rounds; [`Comparison`]: what came of them.
//! * `server`, `cluster`: processes that run while something is measured.
//! * `syncs`: how often a process had the disk write.
//! * `rounds`: who is measured when; `visit`: one peer; `loads`, `many`, `outages`: its parts.
//!
//! Nothing that a server says of itself counts.

mod cluster;
mod loads;
mod many;
mod outages;
mod outcome;
mod peer;
mod rounds;
mod rows;
mod server;
mod syncs;
mod table;
mod visit;

pub use outcome::{Compared, Comparison, Line, Spread};
pub use peer::{Peer, Program};
pub use rounds::{Options, compare};
pub use rows::{Better, Measure, ROWS, Row};
