//! Reads a command's [`Settings`] by its flag table. Upstream: etcd's `pkg/flags` and K3s's `pkg/configfilearg`.
//!
//! The parser is custom: etcd's flags are Go's (`-name` as well as `--name`, booleans that never
//! take the next argument), each flag is also an environment variable and a file key, and etcd
//! ignores one source when it has the other. One table and a page of code express that more clearly
//! than an adapted general parser.
//!
//! The tables are the binary's, in `src/cli/`, and so are the tests that parse with them.

pub mod file;
pub mod flag;
pub mod k3s;
mod layer_files;
mod layers;
mod nearest;
pub mod proctitle;
mod settings;
pub mod value;

pub use layers::Reader;
pub use nearest::nearest;
pub use settings::{Origin, Request, Settings, UsageError};
