//! The command line: each command's flag table, and the help that is generated from it. The parser is [`skiff_flags`].

pub(crate) mod agent;
pub(crate) mod client;
pub(crate) mod daemon;
pub(crate) mod help;
pub(crate) mod history;
pub(crate) mod kine;
mod node;
pub(crate) mod server;
pub(crate) mod snapshots;
pub(crate) mod status;
pub(crate) mod table;
#[cfg(test)]
mod tests;
pub(crate) mod upkeep;

pub(crate) use skiff_flags::{
    Origin, Reader, Request, Settings, UsageError, file, flag, k3s, nearest, value,
};
