//! The command line, `skiff bench` and the offline tools.

mod bench;
mod command;
mod make_run;
mod util;
