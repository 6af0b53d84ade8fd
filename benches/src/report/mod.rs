//! What came of runs.
//!
//! * [`Report`]: the runs of one command, and where they were made; as JSON.
//! * [`Run`], [`Figures`]: the figures of one.
//! * `machine`: what they were made on.
//! * `table`: for the eye; `html`, `plot`: as a page with plots.

mod figures;
mod html;
mod machine;
mod plot;
mod run;
mod table;

use serde::{Deserialize, Serialize};

pub use figures::{Figures, Latency, Moment};
pub(crate) use html::steps_page;
pub use machine::Machine;
pub use run::Run;

/// The runs of one command.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Report {
    /// What was asked for.
    pub workload: String,
    /// The servers.
    pub endpoints: Vec<String>,
    /// The machine the clients ran on.
    pub machine: Machine,
    /// The runs, one after the other.
    pub runs: Vec<Run>,
}
