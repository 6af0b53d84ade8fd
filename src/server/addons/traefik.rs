//! traefik

use super::{Context, Started};

pub(super) fn start(_context: &Context<'_>) -> Started {
    Ok(Vec::new())
}
