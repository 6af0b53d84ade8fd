//! Load: clients that each ask, wait for the answer, and ask again.
//!
//! * [`Plan`], [`Workload`]: what is to be done.
//! * `ticket`: when the next request is due, and when it is enough.
//! * `worker`: one client: makes requests, looks at the answers.
//! * `transaction`: the API server's transactions.
//! * `mix`: what clients of a Kubernetes store do; `nodes`: what a cluster of some size has written.
//! * `compactor`, `footprint`: beside the clients, compactions and looks at memory and disk.
//! * `keys`, `values`: what is written and read.
//! * `fill`: keys that are there before; `cleanup`: their deletion afterwards.
//! * `watchers`, `audience`: who hears of the writes, and how late.
//! * `record`, `timeline`: latencies.
//! * `lap`: one run from its connections to its figures.

mod audience;
mod cleanup;
mod compactor;
mod fill;
mod footprint;
mod keys;
mod lap;
mod mix;
mod nodes;
mod plan;
mod record;
mod ticket;
mod timeline;
mod transaction;
mod values;
mod watchers;
mod worker;

pub use cleanup::{Cleanup, clean_up};
pub use fill::fill;
pub use footprint::{Footprint, Gauged};
pub use lap::run;
pub use nodes::Nodes;
pub use plan::{Pace, Plan, Workload};
pub use record::Operation;
pub(crate) use record::{Recorder, Series};
