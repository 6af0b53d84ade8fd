//! helm

use tokio::task::JoinSet;

use super::{Context, Started};

pub(super) fn start(_context: &Context<'_>, _tasks: &mut JoinSet<()>) -> Started {
    Ok(Vec::new())
}
