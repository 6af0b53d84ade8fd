//! CSI volumes in real pods, with the driver of `skiff-testbed`.

mod faults;
mod kill;
mod life_cycle;
mod registration;
mod sidecars;
