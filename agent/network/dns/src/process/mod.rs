//! The process `skiff-dns`, which answers the queries. Like a CoreDNS pod, it outlives the agent.
//!
//! ```text
//! child      the agent's end: starts the process and sends it each change
//! daemon     the process itself; `log` passes its log to the agent
//! handover   how a later agent, of any version, gets the sockets and records
//! ```
//!
//! Each agent starts a process from its own binary, so the messages below need no version. The new process shares
//! the sockets of the old one, which answers what it has read, passes on its connections and exits: no query is lost.

pub(crate) mod child;
pub(crate) mod daemon;
pub(crate) mod handover;
mod log;

use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Config;
use crate::records::Entry;
use crate::resolver::ConfigMaps;

/// The agent's first line, after the sockets. Each later one is a list of [`Update`]s.
#[derive(Serialize, Deserialize)]
struct Start {
    config: Config,
    probe: u64,
}

#[derive(Serialize, Deserialize)]
enum Update<R> {
    /// All records, and when they count as whole.
    Records(R, Option<Duration>),
    Entry(Entry),
    ConfigMaps(ConfigMaps),
}

/// A line from the process.
#[derive(Serialize, Deserialize)]
enum Report {
    /// It serves.
    Heartbeat,
    Info(String),
    Warning(String),
    /// Why it exits.
    Failed(String),
}

fn line(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}

/// Serializes CIDRs as text.
pub(crate) mod cidrs {
    use ipnet::IpNet;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(cidrs: &[IpNet], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(cidrs.iter().map(ToString::to_string))
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(deserializer: D) -> Result<Vec<IpNet>, D::Error> {
        let texts = Vec::<String>::deserialize(deserializer)?;
        texts.iter().map(|text| text.parse().map_err(D::Error::custom)).collect()
    }
}
