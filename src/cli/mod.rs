//! The command line: a flag table, and what is generated from it.
//!
//! The parser is custom: etcd's flags are Go's (`-name` as well as `--name`, booleans that never
//! take the next argument), each flag is also an environment variable and a file key, and etcd
//! ignores one source when it has the other. One table and a page of code express that more clearly
//! than an adapted general parser.

pub(crate) mod agent;
pub(crate) mod client;
pub(crate) mod file;
pub(crate) mod flag;
pub(crate) mod help;
pub(crate) mod history;
pub(crate) mod k3s;
pub(crate) mod kine;
mod layer_files;
mod layers;
mod nearest;
mod node;
pub(crate) mod server;
mod settings;
pub(crate) mod snapshots;
pub(crate) mod status;
pub(crate) mod table;
pub(crate) mod upkeep;
pub(crate) mod value;

pub(crate) use layers::Reader;
pub(crate) use nearest::nearest;
pub(crate) use settings::{Origin, Request, Settings};
