//! Atomic, owner-only I/O for small files that contain secrets, from [`skiff_files::private`].

pub use skiff_files::parent_dir as folder_of;
pub use skiff_files::private::{MAX_BYTES, make_dir, read, read_line, write, write_together};
