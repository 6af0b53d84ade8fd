//! Eviction signals and thresholds. Upstream: `pkg/kubelet/eviction/api`.

use std::collections::BTreeMap;
use std::fmt;

use skiff_kube::{Quantity, quantity};

/// A resource of the node that can run low.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    /// Memory that is not in a working set.
    MemoryAvailable,
    /// Bytes on the filesystem of the root directory.
    NodeFsAvailable,
    /// Its inodes.
    NodeFsInodesFree,
    /// Bytes on the filesystem of the images.
    ImageFsAvailable,
    /// Its inodes.
    ImageFsInodesFree,
    /// Process ids.
    PidAvailable,
}

impl Signal {
    const ALL: [Signal; 6] = [
        Signal::MemoryAvailable,
        Signal::NodeFsAvailable,
        Signal::NodeFsInodesFree,
        Signal::ImageFsAvailable,
        Signal::ImageFsInodesFree,
        Signal::PidAvailable,
    ];

    /// Its name in flags.
    pub fn name(self) -> &'static str {
        match self {
            Signal::MemoryAvailable => "memory.available",
            Signal::NodeFsAvailable => "nodefs.available",
            Signal::NodeFsInodesFree => "nodefs.inodesFree",
            Signal::ImageFsAvailable => "imagefs.available",
            Signal::ImageFsInodesFree => "imagefs.inodesFree",
            Signal::PidAvailable => "pid.available",
        }
    }

    pub(super) fn parse(name: &str) -> Option<Signal> {
        Signal::ALL.into_iter().find(|signal| signal.name() == name)
    }
}

/// The least that must be available of a signal.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Threshold {
    /// So much.
    Amount(u64),
    /// So many percent of the capacity.
    Percent(f64),
}

impl Threshold {
    pub(super) fn parse(text: &str) -> Option<Threshold> {
        if let Some(percent) = text.strip_suffix('%') {
            let percent = percent.parse().ok().filter(|percent| (0.0..=100.0).contains(percent))?;
            // Upstream takes both ends for "never".
            return Some(Threshold::Percent(if percent == 100.0 { 0.0 } else { percent }));
        }
        let amount = Some(Quantity(text.to_owned())).filter(quantity::is_valid)?;
        quantity::value(&amount).try_into().ok().map(Threshold::Amount)
    }

    pub(crate) fn of(self, capacity: u64) -> u64 {
        match self {
            Threshold::Amount(amount) => amount,
            Threshold::Percent(percent) => (capacity as f64 * percent / 100.0) as u64,
        }
    }
}

/// As a KubeletConfiguration spells them.
pub(super) fn by_name(all: &BTreeMap<Signal, Threshold>) -> BTreeMap<&'static str, String> {
    all.iter().map(|(signal, threshold)| (signal.name(), threshold.to_string())).collect()
}

impl fmt::Display for Threshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Threshold::Amount(amount) => f.write_str(&quantity::from_bytes(amount.cast_signed()).0),
            Threshold::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}
