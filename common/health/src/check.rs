//! The faults that components report.

use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::registry::Registry;

/// The protocol of the tunnel stream on which a node sends its faults, as a JSON array.
pub const TUNNEL_PROTOCOL: &str = "health";
/// The most that a server reads of that stream.
pub const MAX_REPORT_BYTES: u64 = 256 << 10;
/// The most faults of one component; the rest are counted.
const MAX_FAULTS: usize = 5;
/// A longer message loses its middle.
const MAX_MESSAGE_BYTES: usize = 4096;
const ELLIPSIS: &str = " ... ";

static SOURCES: Registry<Source> = Registry::new();

struct Source {
    area: Area,
    read: Box<dyn Fn() -> Vec<String> + Send + Sync>,
}

/// What a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Area {
    /// The kubelet, the container runtime or the network.
    Node,
    /// The datastore or its members.
    Datastore,
    /// Snapshots and archives.
    Snapshots,
    /// Certificates and CAs.
    Certificates,
    /// Manifests and packaged components.
    Addons,
    /// Any other part of a server, and the areas of later releases.
    #[serde(other)]
    Server,
}

/// A failure that lasts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Fault {
    /// What it affects.
    pub area: Area,
    /// Its cause and remedy. It never has a secret.
    pub message: String,
}

/// Reads a component's faults on demand, until it is dropped.
#[must_use = "it reports only while it is held"]
pub struct Probe {
    _source: Arc<Source>,
}

impl Probe {
    /// Registers `read`, which must not block.
    pub fn new(area: Area, read: impl Fn() -> Vec<String> + Send + Sync + 'static) -> Probe {
        Probe { _source: SOURCES.add(Source { area, read: Box::new(read) }) }
    }
}

/// The faults that a component has set last, until it is dropped.
#[must_use = "it reports only while it is held"]
pub struct Check {
    messages: Arc<Mutex<Vec<String>>>,
    _probe: Probe,
}

impl Check {
    /// One that passes.
    pub fn new(area: Area) -> Check {
        let messages = Arc::new(Mutex::new(Vec::new()));
        Check { messages: messages.clone(), _probe: Probe::new(area, move || messages.lock().clone()) }
    }

    /// Replaces its faults.
    pub fn set(&self, messages: impl IntoIterator<Item = String>) {
        *self.messages.lock() = messages.into_iter().collect();
    }

    /// Replaces its faults with one.
    pub fn fail(&self, message: impl Into<String>) {
        self.set([message.into()]);
    }

    /// Clears its faults.
    pub fn pass(&self) {
        self.set([]);
    }
}

/// The faults of all live checks and probes.
pub fn faults() -> Vec<Fault> {
    let of = |source: Arc<Source>| {
        let (area, mut messages) = (source.area, (source.read)());
        if let Some(rest @ 1..) = messages.len().checked_sub(MAX_FAULTS) {
            messages.truncate(MAX_FAULTS);
            messages[MAX_FAULTS - 1].push_str(&format!(" (and {rest} more; see the log)"));
        }
        messages.into_iter().map(move |message| Fault { area, message: one_line(&message) })
    };
    SOURCES.list().into_iter().flat_map(of).collect()
}

/// A message without control characters, of at most 4 KiB. Its end is kept, which is where a remedy is.
pub fn one_line(message: &str) -> String {
    let mut line = message.replace(char::is_control, " ");
    if line.len() > MAX_MESSAGE_BYTES {
        let half = (MAX_MESSAGE_BYTES - ELLIPSIS.len()) / 2;
        let middle = line.floor_char_boundary(half)..line.ceil_char_boundary(line.len() - half);
        line.replace_range(middle, ELLIPSIS);
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tests share the registry, so each has an area of its own.
    fn messages(area: Area) -> Vec<String> {
        faults().into_iter().filter(|fault| fault.area == area).map(|fault| fault.message).collect()
    }

    #[test]
    fn a_fault_ends_when_its_check_passes_or_is_dropped() {
        let (first, second) = (Check::new(Area::Node), Check::new(Area::Node));
        first.fail("replaced");
        first.fail("a");
        second.fail("b");
        assert_eq!(messages(Area::Node), ["a", "b"]);
        first.pass();
        assert_eq!(messages(Area::Node), ["b"]);
        drop(second);
        assert!(messages(Area::Node).is_empty());
    }

    #[test]
    fn faults_beyond_the_limit_are_counted() {
        let _probe = Probe::new(Area::Addons, || (1..=7).map(|number| format!("{number}")).collect());
        assert_eq!(messages(Area::Addons), ["1", "2", "3", "4", "5 (and 2 more; see the log)"]);
    }

    #[test]
    fn a_long_message_keeps_its_cause_and_its_remedy() {
        let line = one_line(&format!("cause\n\u{1b}{}: remedy", "€".repeat(5000)));
        assert!(line.starts_with("cause  €") && line.ends_with("€: remedy"), "{line}");
        assert!(line.len() <= MAX_MESSAGE_BYTES);
    }
}
