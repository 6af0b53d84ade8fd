//! What happens to machines: nobody answers them, their disk is slow.

use skiff_test_support::disk::SlowDisk;
use skiff_test_support::needs::{Need, has};

use super::hosts::Host;

/// Packets between this host and the others are lost on the way, in both directions and
/// without a word; clients on other machines still reach it.
pub(crate) fn cut_off(hosts: &[Host], index: usize) {
    for (one, other) in between(hosts, index) {
        one.machine.lose([&other.machine]).expect("it is cut off");
        other.machine.lose([&one.machine]).expect("it is cut off");
    }
}

/// The same packets arrive again.
pub(crate) fn reconnect(hosts: &[Host], index: usize) {
    for (one, other) in between(hosts, index) {
        one.machine.reach([&other.machine]).expect("it is back");
        other.machine.reach([&one.machine]).expect("it is back");
    }
}

fn between(hosts: &[Host], index: usize) -> impl Iterator<Item = (&Host, &Host)> {
    let one = &hosts[index];
    hosts.iter().filter(|host| host.name != one.name).map(move |other| (one, other))
}

/// Slows down the disk of a host; `None` where this system cannot.
pub(crate) fn slow_disk(host: &mut Host, writes_per_second: u32) -> Option<SlowDisk> {
    has(Need::IoThrottling)
        .then(|| SlowDisk::new(host.pid(), &host.dir, writes_per_second).expect("a slow disk"))
}
