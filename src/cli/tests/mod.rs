//! The parser, with the commands' flag tables.

mod file;
mod k3s;
mod layers;
mod settings;
