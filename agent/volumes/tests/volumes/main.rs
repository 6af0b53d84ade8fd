//! Volumes on the real kernel. Each test runs again in a mount namespace of its own.

mod device;
mod kinds;
mod limits;
mod local;
mod projected;
mod sub_path;
mod support;
mod tear_down;
