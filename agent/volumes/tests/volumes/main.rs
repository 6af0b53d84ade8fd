//! Volumes on the real kernel. Each test runs again in a mount namespace of its own.

mod kinds;
mod projected;
mod sub_path;
mod support;
mod tear_down;
