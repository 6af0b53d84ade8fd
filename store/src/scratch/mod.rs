//! What is needed for a while: directories that delete themselves, and files without a name for what
//! does not fit into memory.

mod file;
mod folder;

pub use file::free_bytes;
pub(crate) use file::{ScratchDir, ScratchFile};
pub use folder::Scratch;
