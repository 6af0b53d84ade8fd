//! What a server process needs from the operating system: worker threads, signals, the limit on open
//! files, the lock on its data directory, and `sd_notify`.

mod limits;
mod lock;
mod runtime;
mod signals;
mod systemd;

pub use limits::{connection_slots, raise_open_files};
pub use lock::{DirLock, lock_dir, lock_for_reading};
pub use runtime::{Workers, build_runtime, join_all, shutdown_runtime};
pub use signals::Signals;
pub use systemd::notify;
