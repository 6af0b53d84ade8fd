//! What openraft uses of base2histogram, from its release 0.1. The workspace's `[patch]` puts it in place of 0.2.
//!
//! With the first histogram, 0.2 (up to 0.2.4 at least) fills the bucket tables of all 16 widths, which take 28 MiB
//! for as long as the process runs. openraft uses one table, of 2 KiB, and 0.1 fills only that. Remove this crate
//! once a release fills its tables on demand.

pub use upstream::{AsciiChart, Histogram, PercentileStats};
