//! The controller against the real kernel. Needs root and nft.

mod lifecycle;
mod limits;
mod node;
mod rules;
mod server;
